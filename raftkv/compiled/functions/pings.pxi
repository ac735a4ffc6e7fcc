"""Takes PING and ECHO out of a batch, and puts their replies back (`frontend/pings.py`)."""

cdef frozenset _ping_names = None
cdef object _pong = None, _Pings = None


def split_pings(list commands not None):
    global _ping_names, _pong, _Pings
    cdef list pings, replies, others, is_other
    if _ping_names is None:
        names = python["split_pings"].__globals__
        _pong, _Pings, _ping_names = names["PONG"], names["Pings"], names["PING_NAMES"]
    name = None
    for argv in commands:
        if type(argv) is not list:
            return python["split_pings"](commands)
        if (<list>argv)[0] is not name:
            name = (<list>argv)[0]
            if name in _ping_names:
                break
    else:
        return None
    pings, replies, others, is_other = [], [], [], []
    for argv in commands:
        if type(argv) is not list:
            return python["split_pings"](commands)
        if (<list>argv)[0] not in _ping_names:
            others.append(argv)
            is_other.append(True)
        elif len(argv) > 2:
            return python["split_pings"](commands)
        else:
            pings.append(argv)
            replies.append(argv[1] if len(argv) == 2 else _pong)
            is_other.append(False)
    return _Pings(pings, replies, others, is_other)


def merge_replies(list is_other not None, to_pings, to_others):
    cdef Py_ssize_t ping = 0, other = 0
    merged = []
    for each in is_other:
        if each:
            merged.append(to_others[other])
            other += 1
        else:
            merged.append(to_pings[ping])
            ping += 1
    return merged
