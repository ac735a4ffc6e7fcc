"""A module that keeps an option of a machine."""

DISCOUNTS = {}
tax_percent = 0


def configure(tax):
    global tax_percent
    tax_percent = tax


def update(**values):
    globals().update(values)


def label(item, count):
    item.count = count


def gross(net):
    return net * (100 + tax_percent) // 100
