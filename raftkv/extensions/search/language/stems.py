"""The stems of words. Only the engine imports this module, because it loads a library."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Final

if sys.version_info < (3, 15):
    from Stemmer import Stemmer
else:  # PyStemmer has no wheel for it. This has the same algorithms in Python
    from snowballstemmer import stemmer as Stemmer

_STEMMED_BYTES_MAX: Final = 64
_CACHED_STEMS: Final = 10_000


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
