"""Tests of `raftkv/redis`."""
