"""A Celery application that knows one address. Each job adds its number to the set `done`."""

import os
import time

from celery import Celery
from redis import Redis, RedisError

URL = os.environ["REDIS_URL"]
app = Celery("jobs", broker=URL)
app.conf.task_acks_late = True
app.conf.broker_transport_options = {
    "visibility_timeout": 10,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}
redis = Redis.from_url(URL)


@app.task(autoretry_for=(RedisError,), max_retries=None, default_retry_delay=1)
def job(number):
    """The key `allowed` holds later jobs back, so that a test can kill a member in the middle of the work."""
    while number >= int(redis.get("allowed") or 0):
        time.sleep(0.1)
    redis.sadd("done", number)


def enqueue(count):
    for number in range(count):
        job.delay(number)
