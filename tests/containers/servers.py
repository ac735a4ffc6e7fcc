"""Starts a container of Redis or of its replacement, and sends it commands from the host."""

from redis import Redis

from tests.containers.engine import PASSWORD, REDIS_IMAGE
from tests.support.waiting import wait_until

FLAG = f"--requirepass {PASSWORD}"


def start(engine, options="", command="", image=REDIS_IMAGE):
    server = engine.start(f"-p 127.0.0.1::6379 {options} {image} {command}")
    wait_until("the server is ready", server.is_ready)
    return server


def ask(server, line, password=PASSWORD):
    with Redis("127.0.0.1", server.host_port(6379), password=password, decode_responses=True, retry=None) as client:
        return client.execute_command(*line.split())


def count_visit(engine, volume, command, image):
    server = start(engine, f"-v {volume}:/data", command, image)
    visits = ask(server, "INCR visits")
    server.stop()
    return visits
