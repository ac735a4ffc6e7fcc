"""Refuses a value whose `__post_init__` reads a clock or the environment, or draws random numbers, when it is decoded.

Every member decodes a stored value, so each would keep another one. A fallback that stored values never take is fine.
"""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

from raftkv.commands.refusals import Refused
from raftkv.machine.declared.class_fields import annotations_in
from raftkv.machine.declared.machine import Machine
from raftkv.machine.determinism.mistakes import IN_POST_INIT, Cause, Mistake, cause_of
from raftkv.machine.determinism.own_code import OwnCode
from raftkv.machine.determinism.scan import Scan
from raftkv.machine.strict import forbidden_call


def guarded_decoding[Data, Result](machine: Machine, decode: Callable[[Data], Result]) -> Callable[[Data], Result]:
    """Return `decode`, which raises Refused at such a call. It is watched only if the scan has a finding."""
    kinds = (each for kind in machine.__raftkv_declaration__.fields.values() for each in annotations_in(kind))
    classes = [each for each in kinds if isinstance(each, type)]
    methods = [each.__post_init__ for each in classes if hasattr(each, "__post_init__")]
    scan = Scan(OwnCode.of_class(type(machine)), classes)
    scan.optional_causes = {Cause.ENVIRONMENT}
    found = scan.run(methods)
    suspected = {(each.file, each.line): each for each in found if each.cause is not Cause.DATA}
    if not suspected:
        return decode

    def watched(data: Data) -> Result:
        reached: list[Mistake] = []

        def on_event(frame: FrameType, event: str, called: Any) -> None:
            """It never raises, because that could interrupt a library that holds a lock."""
            is_clock = event == "c_call" and called.__module__ == "time"  # only the scan knows if strftime gets a time
            forbidden = forbidden_call(frame, event, called)
            if is_clock or cause_of(forbidden) or (forbidden and forbidden[0] == "os.environ"):
                reached.extend(_suspected_in(frame, suspected))

        profiler = sys.getprofile()
        sys.setprofile(on_event)
        try:
            return decode(data)
        finally:
            sys.setprofile(profiler if callable(profiler) else None)
            if reached:
                raise Refused(f"the write is refused, and nothing was changed: {reached[0].text(IN_POST_INIT)}")

    return watched


def _suspected_in(frame: FrameType | None, suspected: dict[tuple[str, int], Mistake]) -> list[Mistake]:
    while frame is not None:
        if (mistake := suspected.get((frame.f_code.co_filename, frame.f_lineno))) is not None:
            return [mistake]
        frame = frame.f_back
    return []
