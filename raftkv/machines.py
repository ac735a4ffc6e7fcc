"""Programs for earlier versions import `raftkv.machines.interface` and others. `old_names.py` has these modules."""

from __future__ import annotations

import sys
from functools import partial
from types import ModuleType

from raftkv import old_names

for _name in old_names.MODULES:
    _module = sys.modules[_name] = ModuleType(_name)
    _module.__getattr__ = partial(old_names.find, _name)  # type: ignore[method-assign]
    _parent, _, _child = _name.rpartition(".")
    setattr(sys.modules[_parent], _child, _module)
