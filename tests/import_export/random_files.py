"""Random RDB files, each with a model of its keys."""

import struct
from itertools import chain
from random import Random

from raftkv.import_export.carrier import STATE_KEY
from raftkv.redis.rdb.listpack import pack
from tests.import_export.files import FOOTER_BYTES, rdb
from tests.redis_machine.casework import START_MS
from tests.redis_machine.rdb.made import OLD_FORMS, REFUSED, WORDS, payload, ziplist

DATES_MS = (None, None, None, 5, START_MS + 10**9, START_MS + 10**9 + 1, 2**45 + 10**13, 2**62)
SCORES = (0.0, 1.0, -7.0, 0.1, -2.5, 1e17, 2.0**62, 2.0**63, 1e300, 5e-324, float("inf"), float("-inf"))

UNUSUAL = [data for name, data in OLD_FORMS.items() if "footer" not in name]
EMPTY = [REFUSED[f"an empty {name}"] for name in ("list", "set", "sorted set", "hash")]
EMPTY += [payload(number, b"\7" + pack([])) for number in (16, 16, 17, 20)]


def length(number):
    if number < 1 << 14:
        return bytes([number]) if number < 64 else struct.pack(">H", 0x4000 | number)
    return struct.pack(">BI", 0x80, number) if number < 1 << 32 else struct.pack(">BQ", 0x81, number)


class Values:
    """Each method with the name of a type returns a payload, and the content that `content_of` must find."""

    def __init__(self, chance):
        self._chance = chance

    def encoded(self, text):
        """Return a string in one of the forms that it can have."""
        form = self._chance.randrange(4)
        if form == 0 and text:
            runs = [text[at : at + 32] for at in range(0, len(text), 32)]
            packed = b"".join(bytes([len(run) - 1]) + run for run in runs)
            return b"\xc3" + length(len(packed)) + length(len(text)) + packed
        if form == 1 and text.removeprefix(b"-").isdigit() and b"%d" % int(text) == text and abs(int(text)) < 2**31:
            return struct.pack("<Bi", 0xC2, int(text))
        return length(len(text)) + text

    def record(self, name, data):
        """Return a key with the value of a payload."""
        return data[:1] + self.encoded(name) + data[1:-FOOTER_BYTES]

    def _counted(self, count, texts):
        return length(count) + b"".join(map(self.encoded, texts))

    def _word(self):
        chance = self._chance
        return chance.choice([chance.choice(WORDS[:-1]), b"%d" % chance.randrange(-5000, 5000), chance.randbytes(5)])

    def _words(self):
        count = self._chance.choice([1, 2, 3, 4, 5, 9, 9, 140])
        return list(dict.fromkeys(self._word() for _ in range(count)))

    def _packed(self, forms, elements):
        """forms: the type numbers for a listpack and for a ziplist."""
        is_old = self._chance.randrange(4) == 0
        return payload(forms[is_old], self.encoded(ziplist(*elements) if is_old else pack(elements)))

    def string(self):
        text = self._chance.choice([self._word()] * 30 + [b"x" * 20_000, bytes(range(256)) * 1100])
        return payload(0, self.encoded(text)), text

    def hash(self):
        fields = {name: self._word() for name in self._words()}
        elements = list(chain(*fields.items()))
        if self._chance.randrange(3):
            return self._packed((16, 13), elements), fields
        return payload(4, self._counted(len(fields), elements)), fields

    def list(self):
        nodes = [self._words() for _ in range(self._chance.choice([1, 1, 3]))]
        elements = list(chain(*nodes))
        if self._chance.randrange(3):
            return payload(18, length(len(nodes)), *(b"\2" + self.encoded(pack(node)) for node in nodes)), elements
        return payload(1, self._counted(len(elements), elements)), elements

    def set(self):
        form, numbers = self._chance.randrange(5), sorted(self._chance.sample(range(-99, 999), len(self._words())))
        members = [b"%d" % number for number in numbers] if form < 3 else self._words()
        if form == 0:
            data = payload(11, self.encoded(struct.pack(f"<II{len(numbers)}h", 2, len(numbers), *numbers)))
        elif form % 2:
            data = payload(20, self.encoded(pack(members)))
        else:
            data = payload(2, self._counted(len(members), members))
        return data, set(members)

    def zset(self):
        choices = self._chance.choice([SCORES, SCORES[:5]])
        scores = {name: self._chance.choice(choices) for name in self._words()}
        if self._chance.randrange(3):
            return self._packed((17, 12), [*chain(*((name, b"%.17g" % n) for name, n in scores.items()))]), scores
        members = (self.encoded(name) + struct.pack("<d", score) for name, score in scores.items())
        return payload(5, length(len(scores)), *members), scores

    def stream(self):
        chance, entries, nodes, last = self._chance, [], [], (1, 7)
        for _ in range(chance.choice([1, 1, 3])):
            count, names, is_mixed = chance.choice([1, 2, 5, 5, 5, 1001]), self._words()[:3], chance.randrange(3) == 0
            first, rows, before = (last[0] + 1, 9), [], len(entries)
            for number in range(count):
                last = chance.choice([(last[0], last[1] + 1), (last[0] + chance.choice([1, 2**40]), 0)])
                last = last if number else first
                flags = chance.randrange(4) if is_mixed and number else 2
                values = [self._word() if count < 9 else b"v" for _ in names]
                fields = list(chain(*zip(names if flags & 2 else names[::-1], values, strict=True)))
                words = values if flags & 2 else [len(names), *fields]
                rows += [flags, last[0] - first[0], last[1] - first[1], *words, len(words) + 3]
                entries += [] if flags & 1 else [(last[0] << 64 | last[1], fields)]
            living = len(entries) - before
            elements = [living, count - living, len(names), *names, 0, *rows]
            texts = [each if isinstance(each, bytes) else b"%d" % each for each in elements]
            nodes.append(self.encoded(struct.pack(">QQ", *first)) + self.encoded(pack(texts)))
        counters = map(length, (len(entries), *last, 2, 9, 0, 0, 9999))
        number = chance.choice([19, 21])
        return payload(number, length(len(nodes)), *nodes, *counters, self._groups(number)), entries

    def _groups(self, type_number):
        if self._chance.randrange(2):
            return length(0)
        first, date = struct.pack(">QQ", 2, 9), struct.pack("<q", START_MS - 77)
        dates = date + (struct.pack("<q", self._chance.choice([-1, START_MS])) if type_number == 21 else b"")
        return b"\1\1g\2\x09\1" + b"\1" + first + date + b"\3" + b"\1\3ann" + dates + b"\1" + first


def content_of(value):
    """Return the content of a value from `Database.peek`."""
    match getattr(value, "type_name", "string"):
        case "string":
            return value[:]
        case "list":
            return list(value.elements)
        case "set":
            return set(value.members)
        case "stream":
            return list(value.entries(0, 2**128))
    return dict(value.members)


def random_file(chance: Random):
    """Return a file, and (database, name) -> (date, content) for its usual keys that have not expired."""
    values, records, model = Values(chance), [], {}
    kinds = [values.string, values.hash, values.list, values.set, values.zset, values.stream]
    kinds += [chance.choice([values.string, values.hash])] * chance.choice([0, 20, 20])
    for database in chance.sample([0, 1, 15], chance.choice([1, 2])):
        records.append(b"\xfe" + length(database))
        for _ in range(chance.choice([1, 4, 15])):
            name, date_ms = chance.randbytes(8), chance.choice(DATES_MS)
            if date_ms is not None:
                records.append(b"\xfc" + struct.pack("<q", date_ms))
            records.append(chance.choice([b"", b"\xf9\x07", b"\xf8\x09", b"\xf8" + length(99_999)]))
            data, content = chance.choice(kinds)()
            record = values.record(name, data)
            if chance.randrange(6) == 0:
                record = _unusual(chance, values, name, record)
            elif date_ms is None or date_ms > START_MS:
                model[database, name] = date_ms, content
            records.append(record)
    return rdb(11, *records), model


def _unusual(chance, values, name, record):
    """Return the record of a key that has a form of an old release, is invalid, or has members with a TTL in KeyDB."""
    fields = (b"keydb-subexpire-key", b"word", b"keydb-subexpire-when", b"%d" % (START_MS + 10**9))
    member_ttl = b"\xfa%b%b\xfa%b%b" % tuple(map(values.encoded, fields))
    reserved = b"\0" + values.encoded(STATE_KEY) + b"\1x"
    return chance.choice(
        [*(values.record(name, chance.choice(each)) for each in (UNUSUAL, EMPTY)), record + member_ttl, reserved]
    )
