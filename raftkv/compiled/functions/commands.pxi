"""Classifies, executes and counts a batch of commands (`frontend/table.py`, `redis/machine.py`, `machine/meter.py`)."""

def lowest_kind(list commands not None, dict specs not None):
    cdef Py_ssize_t arity, kind, length, last_length = -1, lowest = 3
    name = None
    for argv in commands:
        if type(argv) is not list:
            return python["lowest_kind"](commands, specs)
        length = len(<list>argv)
        if length == last_length and (<list>argv)[0] is name:
            continue
        last_length, name = length, (<list>argv)[0]
        found = specs.get(name)
        if found is None:
            return None
        arity, kind = found
        if length != arity and (arity > 0 or length < -arity):
            return None
        if kind < lowest:
            lowest = kind
    return lowest


cpdef get(db, list argv):
    values = _readable(db)
    if values is not None:
        value = _value_in(values, argv[1])
        if value is None or type(value) is bytes:
            return value
    return python["get"](db, argv)


cdef object _set_with_options = None  # the function in types/string/commands.py


cpdef set_(db, list argv):
    global _set_with_options
    if len(argv) > 3:
        if _set_with_options is None:
            _set_with_options = python["set_"].__globals__["_set_with_options"]
        return _set_with_options(db, argv)
    values = _writable(db)
    if values is None or argv[1] in db.expires or argv[1] in db.watched:
        return python["set_"](db, argv)
    values[argv[1]] = argv[2]
    return OK


# GET and SET, as the tables of handlers know them.
cdef object _get = globals()["get"], _set = globals()["set_"]


cdef object _readable(db):
    """Return the values, if a string or a missing key in them is the reply to GET."""
    return None if db.overdue else db.values


cdef object _writable(db):
    """Return the values, if SET only has to store a string there, unless the key expires or is watched."""
    return None if db.has_observers else db.values


cdef inline object _value_in(values, key):
    """Like `values.get(key)`. In a `HashTable`, two look-ups are quicker than the call of a method."""
    if type(values) is dict:
        return (<dict>values).get(key)
    return values[key] if key in values else None


cdef object _handler(dict handlers, name, Py_ssize_t length):
    """Return the handler for a command with this name and `length` arguments, or None if there is none."""
    cdef Py_ssize_t expected
    found = handlers.get(name)
    if found is None:
        return None
    handler, arity = found
    expected = arity
    return handler if length == expected or (expected < 0 and length >= -expected) else None


cdef enum:
    AHEAD = 64  # how many commands load their keys together (`HashTable.load_keys`)
    AHEAD_MIN = 8  # For fewer commands, loading takes longer than it saves.


cdef object _xadd = None, _xadd_together = None  # the functions in types/stream/commands.py


def _run(dict handlers not None, keyspace, list commands not None, selected):
    """Most commands are GET and SET. They are executed in this loop. What `_readable` and `_writable` have said
    holds until another function is called. XADDs to the same stream are offered to `xadd_together` first."""
    cdef Py_ssize_t at, loaded = 0, length, last_length = -1, executed = 0
    cdef list replies = []
    readable = writable = expires = watched = None
    cdef bint is_known = False, is_watched
    global _xadd, _xadd_together
    if _xadd is None:
        names = python["entries_alike"].__globals__
        _xadd, _xadd_together = names["xadd"], names["xadd_together"]
    databases, number, budget = keyspace.databases, 0, keyspace.budget
    defer_after = budget.defer_after
    database, name, handler = databases[0], None, None
    for argv in commands:
        if executed > 1:  # this XADD was executed together with the one before
            executed -= 1
            continue
        at = len(replies)
        if selected:
            number = selected.get(at, 0)
            before, database = database, databases[number] if 0 <= number < len(databases) else None
            is_known = is_known and database is before
        if at >= loaded and len(commands) - at >= AHEAD_MIN and database is not None:
            if type(database.values) is not dict and hasattr(database.values, "load_keys"):
                database.values.load_keys(commands, at)
            loaded = at + AHEAD
        length = len(argv) if type(argv) is list else 0
        if length != last_length or (length and (<list>argv)[0] is not name):
            last_length, name = length, (<list>argv)[0] if length else None
            handler = _handler(handlers, name, length)
        if handler is None or database is None:
            replies += python["_run"](handlers, keyspace, [argv], {0: number})
            is_known = False
            if budget.units > defer_after:
                break
            continue
        if handler is _get or (handler is _set and length == 3):
            if not is_known:
                readable, writable, expires, is_known = _readable(database), _writable(database), database.expires, True
                watched = database.watched or None
            if handler is _set:
                is_watched = watched is not None and (<list>argv)[1] in watched
                if writable is not None and not is_watched and not (expires and (<list>argv)[1] in expires):
                    writable[(<list>argv)[1]] = (<list>argv)[2]
                    replies.append(OK)
                    continue
            elif readable is not None:
                value = _value_in(readable, (<list>argv)[1])
                if value is None or type(value) is bytes:
                    replies.append(value)
                    continue
        is_known = False
        try:
            if handler is _xadd and not selected and at + 1 < len(commands) and _begin_alike(argv, commands[at + 1], 2):
                replies += _xadd_together(database, commands, at)
                executed = len(replies) - at
                if executed:
                    continue
            replies.append(set_(database, argv) if handler is _set else handler(database, argv))
        except Exception as error:
            replies.append(keyspace.contain(argv, error))
        if budget.units > defer_after:
            break
    return replies


def common_name(commands not None, replies not None):
    name = None
    for argv in commands:
        if type(argv) is not list or not len(<list>argv):
            return python["common_name"](commands, replies)
        if (<list>argv)[0] is not name:
            if name is not None and name != (<list>argv)[0]:
                return python["common_name"](commands, replies)
            name = (<list>argv)[0]
    for reply in replies:
        if type(reply) is Error or type(reply) is Failure:
            return None
    return name
