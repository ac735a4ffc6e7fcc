"""A cluster in one thread whose members have passwords, users files and records of them (`given_settings.py`)."""

from copy import copy

from raftkv.commands.replies import OK, Simple
from raftkv.datadir import given
from raftkv.runtime import shared_settings
from raftkv.runtime.given_settings import PATIENCE_MS
from raftkv.storage.files import Files
from raftkv.storage.interface import Write
from raftkv.storage.memory import MemoryLogStore

CANDIDATES = ("a", "b", "c")


def run_jobs(jobs):
    for job in jobs:
        result, error = job.execute()
        job.then(result) if error is None else job.failed(error)


class Site:
    """A cluster whose members have data directories, and settings of their own. The operator's tests restart
    `first`, `second` and `third`. With two shards, these are the members of the second one."""

    def __init__(self, cluster, directory, shards):
        self.cluster, self.directory = cluster, directory
        if shards == 2:
            cluster.add_group(2, [4, 5, 6])
        self.members = list(cluster.replicas)
        self.first, self.second, self.third = self.members[-3:]
        for member in self.members:
            cluster.open(member)
        self.settle()

    def start(self, member, password="", *, users=None, settles=True, **flags):
        """Restart a member. `users`: the lines of its users file."""
        cluster, data = self.cluster, self.data(member)
        if users is not None:
            (data / "users.acl").write_text("\n".join(users))
            flags["client_users_file"] = str(data / "users.acl")
        usual = cluster._flags
        cluster._flags = usual | {"client-requirepass": password} | {k.replace("_", "-"): v for k, v in flags.items()}
        if settles:
            cluster.cut_off.discard(member)
        cluster.restart(member)
        cluster.open(member)._frontend.shared.use_directory(str(data), run_jobs)
        cluster._flags = usual
        if settles:
            self.settle()

    def start_all(self, password="", **more):
        for member in self.members:
            self.start(member, password, **more)

    def shared(self, member):
        return self.cluster.open(member)._frontend.shared

    def reload(self, member, password="", *, users):
        (self.data(member) / "users.acl").write_text("\n".join(users))
        self.shared(member).reload_users(self.cluster.open(member)._frontend.users.read_file())
        self.shared(member).change_here({"client.requirepass": password})
        self.settle()

    def join(self, member, password="", **more):
        """Start a member without its record. Returns why it exits, or ""."""
        for file in (given.FILE, shared_settings.FILE):
            (self.data(member) / file).unlink(missing_ok=True)
        self.start(member, password, **more)
        return self.refusal(member)

    def refusal(self, member):
        if self.shared(member).given.lacks_record:
            self.cluster.advance(PATIENCE_MS, step_ms=50)
        return str(self.shared(member).given.refusal or "")

    def back_up(self):
        """The file SETTINGS stands for the snapshot that a restored member loads before its first step."""
        return {
            member: (
                store._log[0],
                list(store._log[1]),
                copy(store._hard_state),
                self._settings_file(member).read_bytes(),
            )
            for member, store in self.cluster.stores.items()
        }

    def restore(self, backup, password="", **more):
        self.cluster.kill(*self.members)
        for member, (position, entries, hard_state, settings) in backup.items():
            write = Write(entries=list(entries), hard_state=copy(hard_state), snapshot_position=position)
            self.cluster.stores[member] = MemoryLogStore([write])
            self._settings_file(member).write_bytes(settings)
            given.store(Files(), str(self.data(member)), given.GivenRecord(is_restored=True))
            self.start(member, password, settles=False, **more)
        self.cluster.cut_off_only(set())
        self.settle()
        self.settle()

    def _settings_file(self, member):
        return self.data(member) / shared_settings.FILE

    def data(self, member):
        (self.directory / str(member)).mkdir(exist_ok=True)
        return self.directory / str(member)

    def settle(self):
        self.cluster.advance(5000, step_ms=50)

    def running(self):
        return [member for member in self.members if member not in self.cluster.cut_off]

    def ask(self, login, *lines, at=None):
        client = self.cluster.connect(at=at or self.first)
        if login:
            assert client.ask(f"auth {login}") == OK
        replies = []
        for line in lines:
            client.send(line.encode().split())
            replies.append(client.wait())
        self.settle()
        return replies[-1]

    def logins(self, member, user="default"):
        """The passwords that a member accepts. "" if it needs none."""
        if user == "default" and self.cluster.connect(at=member).ask("ping") == Simple("PONG"):
            return ""
        return (
            "".join(each for each in CANDIDATES if self.cluster.connect(at=member).ask(f"auth {user} {each}") == OK)
            or None
        )

    def accepted(self, user="default"):
        """The passwords that all running members accept. They must agree."""
        [found] = {self.logins(member, user) for member in self.running()}
        return found
