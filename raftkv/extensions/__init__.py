"""The extensions that come with raftkv. They use only its public names, and only this file names them."""

from typing import Final

DEFAULTS: Final = ("raftkv.extensions.json:json", "raftkv.extensions.search:search")
"""Members load these unless `redis.default_extensions` is off."""
