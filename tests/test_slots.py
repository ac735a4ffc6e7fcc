"""`AutoSlots` keeps the attributes of large objects out of their dict."""

import weakref

from raftkv.slots import AutoSlots


class Base(metaclass=AutoSlots):
    limit = 1

    def __init__(self):
        self.count = 0
        self.double = 4

    @property
    def double(self):
        return 2 * self.count

    @double.setter
    def double(self, value):
        self.count = value // 2

    def raise_limit(self):
        self.limit += 1


class Derived(Base):
    def __init__(self):
        super().__init__()
        self.name = "derived"
        self.double = 6


def test_assigned_attributes_are_slots_in_subclasses_too():
    derived = Derived()
    assert (derived.name, derived.count, vars(derived)) == ("derived", 3, {})


def test_properties_and_defaults_are_not_hidden():
    base = Base()
    assert (base.count, base.limit) == (2, 1)
    base.raise_limit()
    assert (base.limit, Base.limit) == (2, 1)


def test_instances_accept_other_attributes_and_weak_references():
    derived = Derived()
    derived.raise_limit = lambda: "replaced"
    assert weakref.ref(derived)().raise_limit() == "replaced"
