"""Random edits of the users file and the password, commands, reloads, restarts, new members and restores.

The model knows no records and no histories: an edit takes effect once, when the first member reads it.
"""

from itertools import count
from random import Random

import pytest

from raftkv.commands.replies import OK
from raftkv.runtime.given_settings import GivenSettings
from raftkv.runtime.security import passwords
from tests.support.given_site import Site

pytestmark = pytest.mark.long
NAMES = ("ann", "bob", "eve")
STEPS = 25


class Operator:
    """`files` is what the operator has written, and `logins` who can log in: name -> password. In both, `default`
    stands for `client.requirepass`."""

    def __init__(self, site, seed):
        self.site, self.random, self.numbers = site, Random(seed), count()
        self.used = {name: [] for name in ("default", "admin", *NAMES)}
        self.files = {name: self.new_password(name) for name in ("default", "admin", "ann", "bob")}
        self.previous, self.logins = self.files, dict(self.files)
        self.behind = []
        """The members that have not read the last edit."""

        site.start_all(**self.flags(self.files))
        self.back_up()

    def new_password(self, name):
        self.used[name].append(f"password{next(self.numbers)}")
        return self.used[name][-1]

    def flags(self, files):
        lines = [f"user {name} on >{password}" for name, password in files.items() if name != "default"]
        return {"password": files["default"], "users": lines}

    def read_files(self, member):
        self.random.choice([self.site.start, self.site.reload])(member, **self.flags(self.files))
        self.behind = [each for each in self.behind if each != member]

    def apply(self, before):
        for name in before.keys() | self.files.keys():
            if name not in self.files:
                self.logins.pop(name, None)
            elif self.files[name] != before.get(name):
                self.logins[name] = self.files[name]

    def roll_out(self, files):
        while self.behind:
            self.read_files(self.behind[0])
        self.previous, self.files, self.behind = self.files, files, list(self.site.members)
        self.read_files(self.random.choice(self.site.members))
        self.apply(self.previous)

    def command(self, line):
        self.site.ask(self.logins["default"], line, at=self.random.choice(self.site.members))

    # ---- steps

    def edit(self):
        files = dict(self.files)
        for name in self.random.sample(("default", *NAMES), 2):
            if name != "default" and name in files and self.random.random() < 0.6:
                del files[name]
            else:
                files[name] = self.new_password(name)
        self.roll_out(files)

    def roll_back(self):
        if self.logins["default"] == self.files["default"]:  # after a command, an earlier password is outdated
            self.roll_out(self.previous)

    def restart(self):
        self.read_files(self.random.choice(self.site.members))

    def set_user(self):
        name = self.random.choice(NAMES)
        self.logins[name] = self.new_password(name)
        self.command(f"acl setuser {name} reset on >{self.logins[name]}")

    def delete_user(self):
        name = self.random.choice(NAMES)
        self.logins.pop(name, None)
        self.command(f"acl deluser {name}")

    def set_password(self):
        password = self.new_password("default")
        self.command(f"config set requirepass {password}")
        self.logins["default"] = password

    def join(self):
        member, name = self.random.choice(self.site.members), self.random.choice(("default", *NAMES))
        assert self.site.join(member, **self.flags(self.files | {name: self.new_password(name)}))
        self.check()
        assert not self.site.join(member, **self.flags(self.files))

    def back_up(self):
        self.backup = self.site.back_up(), self.files, dict(self.logins)

    def restore(self):
        backup, files, logins = self.backup
        self.site.restore(backup, **self.flags(self.files))
        self.logins, self.behind = logins | {"default": self.files["default"]}, []
        self.apply(files)

    def check(self):
        for member in self.site.members:
            client = self.site.cluster.connect(at=member)
            tried = [(name, each) for name, used in self.used.items() for each in used]
            assert {each for each in tried if client.ask("auth {} {}".format(*each)) == OK} == set(self.logins.items())
            client.connection.close("checked")
        self.site.cluster.forget_closed_clients()

    def run(self):
        steps = [self.edit, self.edit, self.roll_back, self.restart, self.set_user, self.delete_user]
        steps += [self.set_password, self.join, self.back_up, self.restore]
        for step in self.random.choices(steps, k=STEPS):
            print(step.__name__)
            step()
            self.check()
            assert not any(map(self.site.refusal, self.site.members))


@pytest.fixture
def operate(make_cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(passwords, "COST", 10)
    return lambda shards, seed: Operator(Site(make_cluster(voters=3), tmp_path, shards), seed).run()


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.deep) for each in range(1, 12))])
@pytest.mark.parametrize("shards", [1, 2])
def test_the_logins_are_those_of_the_model(operate, shards, seed):
    operate(shards, seed)


BUGS = {
    "a reload ignores the file": (GivenSettings, "on_reload", lambda *_: None),
    "a new member's password is ignored": (GivenSettings, "_has_unknown_password", lambda _: False),
    "a new member's file is ignored": (GivenSettings, "_unexplained_users", lambda _: []),
    "after a restore all lines are new": ("raftkv.runtime.given_settings.lines_of", lambda *_: {}),
    "a rolling restart repeats an edit": (GivenSettings, "_is_known", lambda _: False),
}


@pytest.mark.deep
@pytest.mark.parametrize("bug", BUGS)
def test_the_model_finds_a_bug(make_cluster, tmp_path_factory, monkeypatch, bug):
    monkeypatch.setattr(passwords, "COST", 10)
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(AssertionError):  # noqa: PT012
        for seed in range(12):
            Operator(Site(make_cluster(voters=3), tmp_path_factory.mktemp("site"), 1), seed).run()
