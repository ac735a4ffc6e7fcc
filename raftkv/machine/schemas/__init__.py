"""Schemas of user code: what it stores, and which edits keep it intact (docs/decisions/state-machines.md#schemas).

declarations.py  `raftkv.renamed` and `raftkv.removed`
schema.py        what the machine record holds
layouts.py       the fields of a user's class, with their stored names
factories.py     which default factories are deterministic
shapes.py        describes a Python type for the record
comparison.py    checks a type against its recorded shape
codec.py         encodes values in their recorded shape, and decodes stored names

`machine/declared/stored_form.py` applies them to a `Machine`, and `redis/extensions/schemas.py` to an extension.
`replica/system/schemas.py` decides what is recorded.
"""
