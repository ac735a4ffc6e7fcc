"""What the bytecode of a function says about its names. Opcodes differ between versions of Python, but the answers must
not, because the members of a cluster may run different ones."""

import dis
from collections.abc import Iterator
from itertools import dropwhile, pairwise
from types import CodeType
from typing import Final

_MOVING_OPCODES: Final = ("LOAD_", "STORE_ATTR", "SWAP", "BUILD_TUPLE", "UNPACK_SEQUENCE")


def names_in(code: CodeType) -> Iterator[str]:
    """Yield the attributes and global variables that the code uses, and the strings that it may pass to `getattr`."""
    codes = list(_with_nested(code))
    for each in codes:
        yield from each.co_names
    if any("getattr" in each.co_names for each in codes):
        yield from (constant for each in codes for constant in each.co_consts if isinstance(constant, str))


def global_variables(code: CodeType) -> set[str]:
    return {each.argval for each in _instructions(code) if each.opname.endswith("_GLOBAL")}


def loaded_attributes(code: CodeType) -> set[str]:
    return {
        each.argval for each in _instructions(code) if each.opname in ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR")
    }


def only_stored_in(code: CodeType, parameter: str) -> str | None:
    """Return the attribute named after a parameter, if the code does nothing with the parameter but store it there."""
    instructions = list(dropwhile(lambda each: parameter not in _loaded(each, code), _instructions(code)))
    if sum(_loaded(each, code).count(parameter) for each in instructions) == 1:
        for each in instructions[1:]:
            if each.opname == "STORE_ATTR" and each.argval in (parameter, f"_{parameter}"):
                return str(each.argval)
            if not each.opname.startswith(_MOVING_OPCODES):
                break
    return None


def attributes_of_self(code: CodeType) -> set[str]:
    """Return the attributes that a method reads from its first parameter."""
    first = list(code.co_varnames[: min(code.co_argcount, 1)])
    loads = (pair for pair in pairwise(_instructions(code)) if pair[1].opname == "LOAD_ATTR")
    return {load.argval for owner, load in loads if first and _loaded(owner, code)[-1:] == first}


def is_passed_on(code: CodeType, parameter: str) -> bool:
    """Whether the code uses a parameter for more than its attributes."""
    instructions = (each for each in _instructions(code) if each.opname != "COPY")  # as in `self.count += 1`
    for instruction, following in pairwise(instructions):
        loaded = _loaded(instruction, code)
        if parameter in (loaded[:-1] if following.opname.endswith(("_ATTR", "_METHOD")) else loaded):
            return True
    return False


def _loaded(instruction: dis.Instruction, code: CodeType) -> list[str]:
    """Return the variables whose values an instruction loads. LOAD_FAST of a cell only builds a closure."""
    if instruction.opname == "LOAD_DEREF":
        return [instruction.argval]
    if "LOAD_FAST" not in instruction.opname:
        return []
    names = instruction.argval if isinstance(instruction.argval, tuple) else [instruction.argval]
    return [name for name in names[-instruction.opname.count("LOAD_FAST") :] if name not in code.co_cellvars]


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    for nested in _with_nested(code):
        yield from (each for each in dis.get_instructions(nested) if each.opname not in ("EXTENDED_ARG", "NOP"))


def _with_nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _with_nested(constant)
