"""A release of the chart in the lab's Kubernetes, and a client that writes through its Service."""

import base64
import json
import os
import signal
import subprocess
import threading
import time
from collections import Counter
from contextlib import contextmanager, suppress

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.charts import CHART
from tests.support.waiting import wait_until

PATIENCE_S = 400
PROBE_INTERVAL_S = 0.5


def run(*argv, stdin="", check=True):
    done = subprocess.run([*map(str, argv)], input=stdin, capture_output=True, text=True, check=False)
    assert not (check and done.returncode), f"{argv}: {done.stdout}{done.stderr}"
    return done


def kubectl(*argv, **options):
    return run("kubectl", *argv, **options)


def get(*what):
    return json.loads(kubectl("get", *what, "--output", "json").stdout)


def wait(what, probe):
    """Most probes start kubectl, so frequent ones would take the CPU from the pods."""
    return wait_until(what, lambda: probe() or time.sleep(PROBE_INTERVAL_S), PATIENCE_S)


def put_secret(name, entries):
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": entries}
    kubectl("apply", "--filename", "-", stdin=json.dumps(secret))


def put_certificate(secret, authority, release):
    """Write a Secret as cert-manager does."""
    leaf = authority.issue_cert(f"*.{release}-members.default.svc", release, "localhost")
    pems = {"ca.crt": authority.cert_pem, "tls.crt": leaf.cert_chain_pems[0], "tls.key": leaf.private_key_pem}
    put_secret(secret, {name: pem.bytes().decode() for name, pem in pems.items()})


class Release:
    """The methods about pods mean those of one group."""

    def __init__(self, name, values, group=1):
        self.name, self.values = name, {"image": {"repository": "raftkv", "tag": "test"}, **values}
        suffix = "" if group == 1 else f"-group{group}"
        self._set = name + suffix
        self._selector = f"--selector=app.kubernetes.io/instance={name},app.kubernetes.io/name=raftkv{suffix}"

    def group(self, number):
        return Release(self.name, self.values, number)

    def helm(self, verb, *flags, chart=CHART, **values):
        values = self.values | values
        flags = ("--wait", "--timeout", f"{PATIENCE_S}s", "--values", "-", *flags)
        done = run("helm", verb, self.name, chart, *flags, stdin=json.dumps(values))
        self.values = values
        return done.stdout

    def password(self):
        secret = kubectl("get", "secret", self.name, "--output", "jsonpath={.data.password}", check=False)
        return base64.b64decode(secret.stdout).decode()

    def client(self, ordinal=None, password=None, db=0):
        host = self.name if ordinal is None else f"{self._set}-{ordinal}.{self.name}-members"
        password = password or self.password()
        limits = {"socket_timeout": 2, "socket_connect_timeout": 0.5, "retry": Retry(NoBackoff(), 0)}
        return redis.Redis(host, db=db, password=password, decode_responses=True, protocol=3, **limits)

    def status(self, ordinal=None):
        with suppress(redis.RedisError), self.client(ordinal) as client:
            return client.execute_command("RAFT.STATUS")

    def pods(self):
        return {int(pod["metadata"]["name"].rpartition("-")[2]): pod for pod in get("pods", self._selector)["items"]}

    def ready(self):
        """The ordinals of the pods that are ready, and are not being deleted."""
        return {
            ordinal
            for ordinal, pod in self.pods().items()
            if "deletionTimestamp" not in pod["metadata"]
            and any((each["type"], each["status"]) == ("Ready", "True") for each in pod["status"].get("conditions", ()))
        }

    def wait_whole(self, count=3):
        """Wait until there are so many pods, all are ready, and they are the only members."""

        def is_whole():
            if not self.ready() == set(self.pods()) == set(range(1, count + 1)):
                return False
            status = self.status(1)
            return status and (len(status["voters"]), status["learners"], status["outgoing"]) == (count, [], [])

        wait(f"{self._set} has {count} members", is_whole)

    def log(self, ordinal):
        return kubectl("logs", f"{self._set}-{ordinal}", check=False).stdout

    def exec(self, ordinal, *argv, **options):
        return kubectl("exec", "--stdin", f"{self._set}-{ordinal}", "--", "raftkv", *argv, **options)

    def delete_pods(self, *ordinals, flags=()):
        kubectl("delete", "pod", *(f"{self._set}-{ordinal}" for ordinal in ordinals), *flags)

    def lose_volumes(self, *ordinals):
        """The members end without a warning, and the next pods get empty volumes."""
        kubectl("delete", "pvc", *(f"data-{self._set}-{ordinal}" for ordinal in ordinals), "--wait=false")
        for process in [self._process(ordinal) for ordinal in ordinals]:
            os.kill(process, signal.SIGKILL)
        self.delete_pods(*ordinals, flags=("--grace-period=1",))

    @contextmanager
    def frozen(self, ordinal):
        process = self._process(ordinal)
        os.kill(process, signal.SIGSTOP)
        try:
            yield
        finally:
            with suppress(ProcessLookupError):  # its liveness probe may have ended it
                os.kill(process, signal.SIGCONT)

    def _process(self, ordinal):
        """The member of a pod. This program runs among the processes of the lab's node, and sees no others."""
        container = self.pods()[ordinal]["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
        rows = run("ctr", "--namespace", "k8s.io", "tasks", "list").stdout.splitlines()
        return next(int(row.split()[1]) for row in rows if row.startswith(container))


class Writer(threading.Thread):
    """Writes one new key after the other. After an error it connects anew."""

    def __init__(self, release, db=0):
        super().__init__(daemon=True)
        self._release, self._db, self._is_over = release, db, threading.Event()
        self.acknowledged, self._errors, self._longest_s = [], Counter(), 0.0
        self.start()

    def run(self):
        password = wait("there is a password", self._release.password)
        number, written_s = 0, None
        with self._release.client(password=password, db=self._db) as client:
            while not self._is_over.wait(0.02):  # the rate of the load
                number += 1
                try:
                    client.set(f"key:{number}", number)
                except redis.RedisError as error:
                    self._errors[type(error).__name__] += 1
                    client.connection_pool.disconnect()
                    continue
                self.acknowledged.append(number)
                self._longest_s = max(self._longest_s, time.monotonic() - (written_s or time.monotonic()))
                written_s = time.monotonic()

    def go_on(self, count=50):
        wanted = len(self.acknowledged) + count
        wait("writes go on", lambda: len(self.acknowledged) >= wanted)

    def report(self):
        """Check all acknowledged writes. Return the errors and the longest pause since the last report."""
        self.go_on()
        numbers = list(self.acknowledged)
        values = wait("the keys can be read", lambda: self._read(numbers))
        missing = [number for number, value in zip(numbers, values, strict=True) if value != str(number)]
        assert not missing, f"{len(missing)} acknowledged writes are missing, first {missing[0]}"
        errors, longest_s, self._errors, self._longest_s = self._errors, self._longest_s, Counter(), 0.0
        return f"{len(numbers)} writes so far, none missing; longest pause {longest_s:.1f} s; errors {dict(errors)}"

    def _read(self, numbers):
        with suppress(redis.RedisError), self._release.client(db=self._db) as client:
            return client.mget([f"key:{number}" for number in numbers])

    def stop(self):
        self._is_over.set()
        self.join()
