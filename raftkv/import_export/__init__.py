"""Move data from Redis to raftkv and back.

    source_file      open a file of Redis, or say what it is instead
    compressed_file  unpack a file that Valkey has compressed
    rdb_file         read the keys of an RDB file
    values           a key of such a file as commands
    carrier          carry commands to a cluster: in order, and each exactly once
    target           the connections to that cluster
    layout           which commands can be one transaction, with several groups
    own_keys         the keys of the cluster itself, which stay as they are
    bulk             create a batch of keys with one command
    direct           give small keys to the private member of raftkv-server, without its log
    overlap          prepare the next batch while one is in flight
    loading          load a whole RDB file into a cluster
    applying         load a copy, and execute the commands that came after it
    append_only      read copy and commands from the append-only files of a Redis
    importing        a whole import of such files
    source           the connection to a running Redis, as its replica
    redis_cluster    a copy of each master of a Redis Cluster
    following        apply what this Redis does, until applications switch over
    deadlines        keep keys from expiring in the cluster meanwhile
    indexes          recreate the search indexes of this Redis
    registry         the types and commands that import and export know
    exporting        write a backup as an RDB file

Everything that goes into a running cluster goes through ordinary commands. So it works from any machine, with any
member.
"""
