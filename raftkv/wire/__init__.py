"""The bytes on the network: the Redis protocol (RESP) for clients, and frames between members.

resp_parse.py         requests of clients -> commands
  inline.py           commands that a person types in telnet
resp_encode.py        replies -> bytes
  resp_interleave.py  puts replies between the elements of an encoded array
arguments.py          what a client needs beside hiredis
peer.py               the messages between members
limits.py             how much a client or a member may send
"""
