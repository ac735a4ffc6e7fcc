"""Commands and value types that users add in Python (docs/guides/extensions.md).

extension.py    `raftkv.Extension`: the decorators, and the rules between versions
commands.py     turns a function into a spec and its handler
database.py     `raftkv.DatabaseHandle`: what that function may do
calls.py        the Redis commands that it may call, and their replies as plain values
value_types.py  encodes instances of a class. `types/module/` stores the result
migrations.py   converts the values of earlier versions
schemas.py      checks a version against its recorded schema
removal.py      placeholders for an extension that is active, but no longer loaded
defaults.py     imports the extensions that are on by default
loading.py      the registry for each combination of active versions

For commands about many keys (docs/guides/extensions.md#add-an-index):

procedures.py        turns a generator into a command that runs at the client's member
client_handle.py     `raftkv.ClientHandle`: what that generator may do
catalog_commands.py  reads and changes the replicated definitions (`engine/catalog.py`)
views/               what each member derives from these definitions and its keys
"""
