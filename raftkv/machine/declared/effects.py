"""One `@effect` method of a `Machine` class."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import cached_property
from typing import Any

from raftkv.machine.declared.decorators import EffectMark
from raftkv.machine.declared.effect_arguments import EffectArguments


class DeclaredEffect:
    def __init__(self, name: str, mark: EffectMark, method: Callable[..., Any]) -> None:
        self.name = name
        self.mark = mark
        self.method = method
        self.wants_id = "effect_id" in inspect.signature(method).parameters

    @cached_property
    def parameters(self) -> EffectArguments:
        """Read at the first use, because the annotations may name later classes."""
        return EffectArguments(self.method)
