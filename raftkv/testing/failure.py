"""The error with which a simulation or a conformance check reports that a rule was broken."""


class RuleBroken(AssertionError):
    """A violated invariant, or a failed check.

    `rule`: name of the invariant or check. `what`: the values that contradict it.
    """

    def __init__(self, rule: str, what: str) -> None:
        super().__init__(f"{rule}: {what}")
        self.rule = rule
        self.what = what
