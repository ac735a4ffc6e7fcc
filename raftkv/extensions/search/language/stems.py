"""The stems of words. Only the engine imports this module, because it loads a library."""

from collections.abc import Callable
from functools import cache, lru_cache
from typing import Final

from Stemmer import Stemmer

_STEMMED_BYTES_MAX: Final = 64
_CACHED_STEMS: Final = 10_000

_SAMPLES: Final = {
    "english": {"added": "add", "international": "internat", "organizations": "organiz"},
    "dutch": {"huizen": "huis"},
    "finnish": {"python": "pytho"},
    "french": {"malais": "malais", "z'amis": "amis"},
    "german": {"einzeln": "einzel"},
    "romanian": {"relație": "rel"},
    "swedish": {"systemet": "system"},
}
"""Stems that differ between versions of Snowball."""


def stem_of(word: bytes, language: str) -> bytes:
    if len(word) > _STEMMED_BYTES_MAX:
        return word
    try:
        stem = _stemmer(language)(word.decode())
    except UnicodeError:
        return word
    return stem.encode() or word


@cache
def _stemmer(language: str) -> Callable[[str], str]:
    stemmer = Stemmer(language)
    stemmer.maxCacheSize = 0  # PyStemmer's own cache costs more than it saves
    return lru_cache(_CACHED_STEMS)(stemmer.stemWord)


def check_library() -> None:
    """Raise ImportError if this version of the stemmer would make the member find other documents than its peers."""
    for language, samples in _SAMPLES.items():
        for word, expected in samples.items():
            if (stem := _stemmer(language)(word)) != expected:
                raise ImportError(f"the stem of {word!r} is {stem!r} instead of {expected!r}: install PyStemmer 3.2")


check_library()
