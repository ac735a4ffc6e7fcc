"""The keyword arguments of an effect are bound to positions. `test_effects_under_faults.py` has the older formats."""

import pytest

import raftkv
from raftkv.testing import Harness


def requested(*arguments, **options):
    class Mailer(raftkv.Machine):
        @raftkv.write
        def send(self) -> None:
            self.mail(*arguments, **options)

        @raftkv.effect(durable=True)
        def mail(self, to: str, copies: int = 1, text: str = "", *, urgent: bool = False, effect_id: str) -> None:
            pass

    harness = Harness(Mailer)
    harness.invoke(Mailer.send)
    return harness.effects[0].arguments


def test_keywords_give_the_same_effect_as_positions():
    assert requested(to="ann") == requested("ann") == ("ann",)
    assert requested(text="hi", to="ann") == requested("ann", text="hi") == ("ann", 1, "hi")


@pytest.mark.parametrize("name", ["to", "urgent", "effect_id", "unknown", "self"])
def test_a_keyword_without_a_free_position_fails_at_the_call(name):
    with pytest.raises(TypeError, match=f"cannot take '{name}'"):
        requested("ann", **{name: 1})


def test_a_missing_argument_fails_at_the_call():
    with pytest.raises(TypeError, match="needs the argument 'to'"):
        requested(text="hi")
