"""An overlay collects changes of a dict that somebody still reads. It behaves like a dict that has all changes already,
before, during and after the merge."""

from itertools import islice
from random import Random

import pytest

from raftkv.redis.engine.overlay import LayeredView, Overlay


@pytest.mark.parametrize("seed", range(40))
def test_an_overlay_behaves_like_a_changed_dict(seed: int) -> None:
    chance = Random(seed)
    base = {b"%d" % number: b"old" for number in range(chance.randrange(12))}
    model, whole = dict(base), dict(base)
    overlay, lazy_items = Overlay(base), iter(base.items())
    overlay.readers = 1
    walked: list[tuple[bytes, bytes]] = []
    views: list[tuple[LayeredView[bytes], dict[bytes, bytes]]] = []
    for step in range(80):
        key = b"%d" % chance.randrange(16)
        if chance.random() < 0.5:
            overlay[key] = model[key] = b"%d" % step
        else:
            assert overlay.pop(key, None) == model.pop(key, None)
        assert list(overlay.items()) == list(model.items())
        assert list(overlay) == list(model)
        assert len(overlay) == len(model)
        assert {key: overlay.get(key) for key in whole | model} == {key: model.get(key) for key in whole | model}
        assert [key in overlay for key in whole] == [key in model for key in whole]
        if chance.random() < 0.1:
            views.append((overlay.frozen_view(), dict(model)))
        elif views and chance.random() < 0.1:
            del views[chance.randrange(len(views))]
        assert [list(frozen_view.items()) for frozen_view, _ in views] == [list(then.items()) for _, then in views]
        assert [len(frozen_view) for frozen_view, _ in views] == [len(then) for _, then in views]
        if step < 40:
            walked += islice(lazy_items, 1)
        elif step == 40:
            overlay.readers -= 1
        else:
            overlay.merge(1)
    assert dict(walked) == whole
    views.clear()
    assert overlay.merge(200) > 0
    assert list(base.items()) == list(model.items())


def test_deleting_a_missing_key_raises() -> None:
    overlay = Overlay({b"a": b"1"})
    overlay.readers = 1
    del overlay[b"a"]
    with pytest.raises(KeyError):
        del overlay[b"a"]
    assert not overlay


def test_a_merge_ends_although_new_keys_arrive_all_the_time() -> None:
    overlay: Overlay[None] = Overlay({})
    frozen_view = overlay.frozen_view()
    for number in range(1000):
        overlay[b"%d" % number] = None
    del frozen_view
    new = 1000
    while overlay.merge(10) == 0:
        for _ in range(20):
            overlay[b"%d" % new] = None
            new += 1
    assert list(overlay.base) == [b"%d" % number for number in range(new)]
    assert new < 4000
