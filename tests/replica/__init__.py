"""Tests of `raftkv/replica`."""

from __future__ import annotations
