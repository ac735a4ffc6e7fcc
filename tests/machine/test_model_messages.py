"""Uses of Pydantic that raftkv does not support get a warning or an error at import."""

import pydantic
import pytest

import raftkv
from tests.support.rows import machine_of


def taking(kind):
    class Shop(raftkv.Machine):
        @raftkv.write
        def put(self, row: kind) -> None:
            pass

    return Shop


def test_the_validator_of_a_pydantic_dataclass_is_enforced(caplog):
    @pydantic.dataclasses.dataclass
    class Row:
        name: str

        @pydantic.field_validator("name")
        @classmethod
        def lowercase(cls, name):
            return name.lower()

    machine_of(Row)
    check = taking(Row).commands[b"put"].check_arguments
    assert check([b"put", b'{"name": "ann"}']) is None
    assert "would change it" in check([b"put", b'{"name": "Ann"}']).text
    assert not caplog.messages


@pytest.mark.parametrize("declare", [machine_of, taking])
@pytest.mark.parametrize("field", [pydantic.JsonValue, dict[str, pydantic.JsonValue]])
def test_json_value_gets_advice(declare, field):
    with pytest.raises(raftkv.DeclarationError, match=r"JsonValue.*[Nn]ame the type"):
        declare(pydantic.create_model("Row", extra=(field, ...)))


@pytest.mark.parametrize("field", [bytes, list[bytes] | None])
def test_bytes_that_a_model_dumps_as_text_cause_a_warning_in_arguments(field, caplog):
    model = pydantic.create_model("Row", data=(field, ...))
    machine_of(model)
    taking(pydantic.create_model("Row", data=(field, ...), __config__={"ser_json_bytes": "base64"}))
    assert not caplog.messages
    taking(list[model])
    assert "data: raftkv reads bytes in JSON as Base64" in caplog.text
