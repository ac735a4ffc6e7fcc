"""Shifts the elements of a script's table (`lua/tables.py`)."""

def move_elements(dict fields not None, start, end, way):
    """Only for a table that was filled from its first element on, so that the dict has the elements in their order.
    This walks over all elements up to `end`, so most of them must be moved."""
    cdef Py_ssize_t at = 0, place = 1, first = start, last = end, step = way
    cdef PyObject *key
    cdef PyObject *value
    if first > last - first + 2:
        return python["move_elements"](fields, start, end, way)
    while place <= last + (step > 0):
        if (
            not PyDict_Next(fields, &at, &key, &value)
            or type(<object>key) is not float
            or PyFloat_AsDouble(<object>key) != place
            or (place >= first and <object>value is None and place <= last)
        ):
            return python["move_elements"](fields, start, end, way)
        place += 1
    at, place = 0, 1
    before = moved = None
    while place <= last + (step > 0) and PyDict_Next(fields, &at, &key, &value):
        found = <object>value
        if step < 0 and place >= first:
            fields[before] = found
        elif step > 0 and place > first:
            fields[<object>key] = moved
        before, moved = <object>key, found
        place += 1
    return True
