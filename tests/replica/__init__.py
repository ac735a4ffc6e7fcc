"""Tests of `raftkv/replica`."""
