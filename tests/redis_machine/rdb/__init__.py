"""Tests of `raftkv/redis/rdb`."""
