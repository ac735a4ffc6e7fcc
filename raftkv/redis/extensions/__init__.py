"""Commands and value types that users add in Python (docs/guides/extensions.md).

extension.py    `raftkv.Extension`: the decorators, and the rules between versions
commands.py     turns a function into a spec and its handler
database.py     `raftkv.DatabaseHandle`: what that function may do
calls.py        the Redis commands that it may call, and their replies as plain values
value_types.py  encodes instances of a class. `types/module/` stores the result
loading.py      the registry for each combination of active versions
"""
