"""Turns a decorated function into the spec of a procedure: a command that runs at the client's member, in slices.

The handler of such a spec takes a `ProcedureHost` and the command, and returns a generator.
"""

import inspect
from collections.abc import Callable, Generator
from typing import Any, Final

from raftkv.commands.command import LOCAL
from raftkv.commands.documentation import arguments_in
from raftkv.commands.replies import OK, Encoded, Reply, SetReply, wrong_arity
from raftkv.commands.specs import Spec, Specs
from raftkv.machine.declared.annotations import annotation_if_defined, bare_signature
from raftkv.machine.declared.returned_values import DEPTH_MAX, reply_of
from raftkv.machine.declared.signatures import DeclarationError, Signature
from raftkv.redis.engine.lazy_free import release_in_slices
from raftkv.redis.extensions.client_handle import ClientHandle
from raftkv.redis.extensions.procedure_host import ProcedureHost
from raftkv.redis.extensions.views.interface import Steps
from raftkv.redis.types.module.value import MODULE

_SLICE_ITEMS: Final = 512
_ITEM_BYTES: Final = 64


class _Converted:
    """Counts the items of all lists and dicts of a reply."""

    items = 0
    string_bytes = 0


class DeclaredProcedure:
    def __init__(
        self,
        function: Callable[..., Any],
        name: str,
        since: int,
        imports: tuple[str, ...],
        syntax: str,
        *,
        writes: bool,
        in_transactions: bool,
        categories: tuple[str, ...],
        hides_command: bool,
    ) -> None:
        """Check the function's declaration. `since`: the version of the extension. Raises DeclarationError."""
        self._function, self._since, self._imports, self._writes = function, since, imports, writes
        self.python_module = function.__module__
        self.hides_command = hides_command
        self._categories = categories
        self._flags = f"{'write' if writes else 'readonly'} module noscript{'' if in_transactions else ' no_multi'}"
        if writes and in_transactions:
            raise DeclarationError(f"{function.__name__}: a procedure that writes cannot run in transactions")
        self._signature = Signature.of(function, name, function.__name__)
        self._signature.is_of_procedure = True
        first = next(iter(bare_signature(function).parameters), "")
        if annotation_if_defined(function, first) is not ClientHandle:
            raise DeclarationError(f"{function.__name__}: its first parameter must be client: raftkv.ClientHandle")
        if self._signature.keys[0]:
            raise DeclarationError(f"{function.__name__}: a procedure has no keys, so rename the parameter key or keys")
        try:
            self._arguments = arguments_in(syntax) if syntax else self._signature.arguments
        except ValueError as error:
            raise DeclarationError(f"{function.__name__}: {error}") from None

    def spec(self, extension: str, version: int) -> Spec:
        def start(host: ProcedureHost, argv: list[bytes]) -> Steps[Reply]:
            return self._run(host, ClientHandle(host, extension, version, self._writes), argv)

        command = Specs(MODULE, acl=" ".join((extension, *self._categories)), in_redis=False)
        add = command(
            self._signature.name,
            self._signature.arity,
            self._flags,
            kind=LOCAL,
            takes_many_words=True,
            summary=(inspect.getdoc(self._function) or "").partition("\n")[0].rstrip("."),
            since=f"{self._since}.0.0",
            arguments=self._arguments,
        )
        add(start)
        return command.specs[0]

    def _run(self, host: ProcedureHost, client: ClientHandle, argv: list[bytes]) -> Steps[Reply]:
        if not self._signature.fits(len(argv)):
            return wrong_arity(self._signature.name)
        arguments, options = self._signature.convert(argv)
        if violation := self._signature.violation(arguments, options):
            return violation
        yield from client.load(*self._imports)
        result = self._function(client, *arguments, **options)
        if isinstance(result, Generator):
            result = yield from result
        if isinstance(result, Encoded):  # from `ClientHandle.forward_to_owner`
            host.reply_bytes = len(result.data)
            return result
        converted = _Converted()
        reply: Reply = OK if result is None else (yield from _reply_in_slices(result, 0, converted))
        host.reply_bytes = converted.string_bytes + _ITEM_BYTES * converted.items
        releasing = release_in_slices(result)
        del result
        yield from releasing
        return reply


def _reply_in_slices(result: Any, depth: int, converted: _Converted) -> Steps[Any]:
    """Like `reply_of`, but yield now and then."""
    if type(result) is set:
        return SetReply((yield from _reply_in_slices(sorted(result), depth, converted)))
    if depth == DEPTH_MAX or type(result) not in (list, dict):
        return reply_of(result, depth)
    items = []
    for item in result.values() if type(result) is dict else result:
        if type(item) is bytes:
            converted.string_bytes += len(item)
            items.append(item)
        else:
            items.append((yield from _reply_in_slices(item, depth + 1, converted)))
        converted.items += 1
        if converted.items % _SLICE_ITEMS == 0:
            yield
    if type(result) is list:
        return items
    names: Any = result if {bytes}.issuperset(map(type, result)) else reply_of(dict.fromkeys(result))
    return dict(zip(names, items, strict=True))
