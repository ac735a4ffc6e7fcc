"""Replies of exactly-once sessions are stored, and come back unchanged."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.commands.replies import (
    NULL_ARRAY,
    OK,
    BigNumber,
    Error,
    Excerpt,
    LazyItems,
    MapReply,
    Pairs,
    Push,
    Reply,
    SetReply,
    Simple,
    SpelledDouble,
    Verbatim,
)
from raftkv.replica.system.stored_replies import is_longer, pack, unpack
from raftkv.wire.resp_encode import encode

_PLAIN = st.none() | st.booleans() | st.integers(-(2**70), 2**70) | st.floats(allow_nan=False) | st.binary() | st.text()
_TEXT = st.text() | st.binary().map(lambda data: data.decode("utf-8", "surrogateescape"))
_LEAF = _PLAIN | _TEXT | st.sampled_from([OK, NULL_ARRAY]) | _TEXT.map(Simple) | _TEXT.map(Error)
_LEAVES = _LEAF | st.binary().map(Verbatim) | st.sampled_from([SpelledDouble(b"0.5"), BigNumber(b"12")])
_REPLIES = st.recursive(
    _LEAVES,
    lambda inner: (
        st.lists(inner)
        | st.dictionaries(st.binary(), inner)
        | st.lists(inner).map(SetReply)
        | st.lists(inner).map(Push)
        | st.lists(st.tuples(inner, inner)).map(Pairs)
    ),
    max_leaves=10,
)


@pytest.mark.long
@settings(max_examples=300)
@given(_REPLIES)
def test_every_reply_comes_back_unchanged(reply: Reply) -> None:
    again = unpack(pack(reply))
    assert again == reply
    assert [encode(again, resp3) for resp3 in (False, True)] == [encode(reply, resp3) for resp3 in (False, True)]


def test_a_lazy_collection_is_packed_completely() -> None:
    items: list[Reply] = [b"a", 1, None]
    pairs: list[tuple[Reply, Reply]] = [(b"a", b"1"), (b"b", b"2")]
    walk, walked_pairs = LazyItems(3, lambda: items), LazyItems(2, lambda: pairs)
    walked: list[Reply] = [walk, SetReply(walk), MapReply(walked_pairs), Pairs(walked_pairs)]
    assert unpack(pack(walked)) == [items, SetReply(items), dict(pairs), Pairs(pairs)]


def test_a_value_that_is_not_a_reply_is_refused() -> None:
    with pytest.raises(TypeError, match="set is not a reply value"):
        pack({1, 2})  # type: ignore[arg-type]


@pytest.mark.long
@given(_REPLIES, st.integers(0, 100))
def test_is_longer_never_overstates_the_packed_length(reply: Reply, bytes_max: int) -> None:
    assert not is_longer(reply, bytes_max) or len(pack(reply)) > bytes_max


def test_a_reply_of_512_mb_is_not_packed_to_find_its_length() -> None:
    class Long:
        def __len__(self) -> int:
            return 1 << 29

        def __getitem__(self, part: slice) -> bytes:
            raise AssertionError("it was read")

    excerpt = Excerpt(Long(), 0, 1 << 29)
    assert is_longer(excerpt, 65536)
    assert is_longer([1, [SetReply([excerpt])]], 65536)
    assert is_longer(Pairs([(b"a", excerpt)]), 65536)
    assert not is_longer([Excerpt(b"abc", 0, 3), 1], 65536)
    assert pack(Excerpt(b"abc", 1, 3)) == pack(b"bc")
