"""Tests of `raftkv/sharding`, through the clients of a whole cluster in one thread."""
