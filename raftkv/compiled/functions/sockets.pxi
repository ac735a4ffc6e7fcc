"""Reads and writes many sockets in one call (`net/event_loop.py`)."""

cdef extern from "sys/socket.h" nogil:
    ssize_t recv(int fd, void *buffer, size_t length, int flags)
    ssize_t send(int fd, const void *buffer, size_t length, int flags)
    int MSG_DONTWAIT, MSG_NOSIGNAL

cdef enum:
    RECEIVE_BYTES_MAX = 16 * 1024

cdef char received_bytes[RECEIVE_BYTES_MAX]


def receive_each(list ends not None, Py_ssize_t count):
    cdef ssize_t got
    cdef int fd
    if not 0 <= count <= RECEIVE_BYTES_MAX:
        return python["receive_each"](ends, count)
    received = []
    for end in ends:
        if type(end) is int:
            fd = end
            got = recv(fd, received_bytes, count, MSG_DONTWAIT)
            received.append(None if got < 0 else PyBytes_FromStringAndSize(received_bytes, got))
        else:
            try:
                received.append(end.recv(count))
            except OSError:
                received.append(None)
    return received


def send_each(list ends not None, list messages not None):
    cdef Py_ssize_t at, size, sent_bytes = 0
    cdef ssize_t sent
    cdef int fd
    if len(ends) != len(messages):
        raise ValueError("each message needs its end")
    rest = []
    for at in range(len(ends)):
        end, message = ends[at], messages[at]
        if end is None:
            continue
        size = sum(map(len, message)) if type(message) is tuple else PyBytes_Size(message)
        if type(message) is tuple:
            sent = python["send_each"]([end], [message])[0]
        elif type(end) is int:
            fd = end
            sent = max(0, send(fd, PyBytes_AsString(message), size, MSG_DONTWAIT | MSG_NOSIGNAL))
        else:
            try:
                sent = end.send(message)
            except OSError:
                sent = 0
        sent_bytes += sent
        if sent < size:
            rest.append((at, sent))
    return sent_bytes, rest
