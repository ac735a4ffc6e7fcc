"""The error of a run that has broken a rule."""

from dataclasses import dataclass, field


@dataclass(eq=False)
class SimulationFailed(AssertionError):
    """The run of `seed` broke `rule`. `events` has the last events before that, oldest first."""

    seed: int
    rule: str
    what: str
    now_us: int
    events: list[str] = field(repr=False)
    groups: int = 1

    def __str__(self) -> str:
        option = f" --groups {self.groups}" if self.groups > 1 else ""
        arguments = f' ARGS="{option.strip()}"' if option else ""
        return (
            f"seed {self.seed}, after {self.now_us / 1e6:.3f} simulated seconds: {self.rule}: {self.what}\n"
            f"replay: python -m tests.simulator {self.seed}{option}    (or: make sim SEED={self.seed}{arguments})"
        )
