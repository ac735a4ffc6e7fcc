"""Every allowed Python and library version finds the same documents. `.ci/try-pythons` runs this, too."""

import zlib

import pytest

from raftkv.extensions.search.language import stems
from raftkv.extensions.search.language.words import lowered
from raftkv.extensions.search.model import LANGUAGES

CASED_PLANES = "".join(map(chr, [*range(0xD800), *range(0xE000, 0x20000)]))


@pytest.mark.parametrize(("convert", "checksum"), [(str.lower, 2126588025), (str.upper, 2261844489)])
def test_case_follows_unicode_17(convert, checksum):
    """If a newer Python fails, search must leave its new letters unchanged, or members find different documents."""
    assert zlib.crc32("".join(map(convert, CASED_PLANES)).encode()) == checksum


def test_terms_are_lowered_by_unicode_17():
    assert lowered("A\ua7cb".encode()) == "a\u0264".encode()


def test_every_language_has_a_stemmer():
    assert {stems.stem_of(b"x", language) for language in LANGUAGES} == {b"x"}


def test_a_stemmer_of_another_version_is_refused(monkeypatch):
    stems.check_library()
    older = stems.Stemmer("porter")
    monkeypatch.setattr(stems, "_stemmer", lambda language: older.stemWord)
    with pytest.raises(ImportError, match=r"'ad' instead of 'add'.*install PyStemmer 3\.2"):
        stems.check_library()
