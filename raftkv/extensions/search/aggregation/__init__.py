"""FT.AGGREGATE: a pipeline of stages over the hits of all shards, and the cursors that keep its rows."""
