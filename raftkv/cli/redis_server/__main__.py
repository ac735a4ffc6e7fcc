"""``python -m raftkv.cli.redis_server`` is the same as ``raftkv-server``."""

from raftkv.cli.redis_server.main import main

main()
