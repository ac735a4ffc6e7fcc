"""Users: the command ACL, logins, and what restricted users may do on each way that a command can take."""

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import pytest

from raftkv.acl.rules import sha256
from raftkv.commands.replies import OK, Error, Simple
from raftkv.errors import ConfigError
from raftkv.replica.request import Request
from tests.redis_machine.newer_servers import in_older_words
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server

MakeCluster = Callable[..., Cluster]
NO_KEY = Error("NOPERM No permissions to access a key")
NO_CHANNEL = Error("NOPERM No permissions to access a channel")
WRONG = Error("WRONGPASS invalid username-password pair or user is disabled.")
NOAUTH = Error("NOAUTH Authentication required.")


def no_command(name: str, user: str = "app") -> Error:
    return Error(f"NOPERM User {user} has no permissions to run the '{name}' command")


def logged_in(cluster: Cluster, rules: str, at: int = 1) -> Client:
    """Make a user with these rules, and return a client that has logged in as this user."""
    admin = cluster.connect()
    assert admin.ask(f"acl setuser app on >pw {rules}") == OK
    admin.close()
    client = cluster.connect(at=at)
    assert client.ask("auth app pw") == OK
    return client


# ---- the same as on redis-server

STEPS = """
admin acl whoami
admin acl users
admin acl list
admin acl getuser default
admin acl getuser nobody
admin acl setuser
admin acl setuser bob
admin acl getuser bob
admin acl setuser bob on >secret ~app:* %R~ro:* &news +@all -@dangerous
admin acl getuser bob
admin acl list
admin acl setuser bob +nothing
admin acl setuser bob off nonsense
admin acl setuser bob (~x
admin acl setuser bob ~app:* (~x +get)
admin acl getuser bob
admin acl cat nothing
admin acl cat
admin acl genpass 0
admin acl genpass x
admin acl genpass 5000
admin acl dryrun bob get app:1
admin acl dryrun bob get b
admin acl dryrun bob get
admin acl dryrun nobody get a
admin acl dryrun bob nothing a
admin acl dryrun bob publish a b
admin acl dryrun bob config get x
bob auth secret
bob auth bob wrong
bob auth nobody secret
bob auth bob secret
bob acl whoami
bob acl list
bob acl setuser bob +@all
bob set app:1 1
bob get app:1
bob get ro:1
bob set ro:1 1
bob get other
bob mget app:1 other
bob get x
bob keys *
bob flushall
bob config get maxmemory
bob client list
bob ping
bob publish news a
bob publish other a
bob subscribe other
bob psubscribe news
bob punsubscribe
bob sort app:1 by x*
bob xread streams other 0
bob multi
bob set other 1
bob exec
bob multi
bob set app:2 1
bob exec
bob reset
bob acl whoami
bob hello 2 auth bob wrong
bob hello 2 auth bob secret
bob acl whoami
admin acl log 30
admin acl log reset
admin acl log
admin acl log x
admin acl deluser default
admin acl deluser nobody
admin acl setuser bob off
bob get app:1
admin acl setuser default off
other ping
other auth x
admin acl setuser default on
other ping
admin acl setuser default on >first >second
new ping
new auth wrong
new auth second
new get a
admin config set requirepass third
new2 auth second
new2 auth third
admin acl setuser default nopass
new3 ping
admin acl deluser bob nobody
admin acl users
admin client kill user bob
admin acl nothing
admin acl getuser
admin acl cat a b
admin acl genpass 1 2
admin acl log 1 2
"""


def comparable(line: str, reply: Any) -> Any:
    """Leave out what cannot be equal: clients in ACL LOG, and the hash with which raftkv keeps `requirepass`."""
    if line == "acl log 30":
        return [entry[:10] for entry in reply]
    if line == "acl cat":  # this Redis has no modules
        return [name for name in reply if name not in (b"json", b"search")]
    if line == "hello 2 auth bob secret":
        return isinstance(reply, Error)
    return in_older_words(reply)


@pytest.mark.slow
@pytest.mark.redis
def test_replies_are_the_same_on_redis(cluster: Cluster) -> None:
    ours: dict[str, Client] = {}
    theirs: dict[str, RespConnection] = {}
    different = []
    with start_redis_server() as port:
        for step in filter(None, STEPS.splitlines()):
            name, _, line = step.partition(" ")
            if name not in ours:
                ours[name], theirs[name] = cluster.connect(), RespConnection(port)
            here = comparable(line, ours[name].ask(line))
            there = comparable(line, theirs[name].call(*line.encode().split()))
            if here != there:
                different.append(f"{step}\n  here:  {here}\n  redis: {there}")
        for connection in theirs.values():
            connection.close()
    assert not different, "\n".join(different)


# ---- every way of a command


def test_the_fast_path_looks_at_each_command(cluster: Cluster) -> None:
    client, other = logged_in(cluster, "~a* +@all"), cluster.connect()
    assert client.ask("set a1 1") == OK
    assert other.ask("ping") == Simple("PONG")
    cluster.run()
    assert client.connection.can_take_fast_path
    assert client.ask("get a1") == b"1"
    assert client.ask("get b") == NO_KEY
    assert client.ask("get a1") == b"1"
    cluster.run()
    client.post(b"get b".split())
    other.post(b"get b".split())
    cluster.run()
    assert (client.receive(), other.receive()) == (NO_KEY, None)


def test_pipelines(cluster: Cluster) -> None:
    client = logged_in(cluster, "~a* +@all")
    assert client.pipeline("set a 1", "get a", "set b 1", "get a") == [OK, b"1", NO_KEY, b"1"]
    assert client.pipeline("set a 1", "ping", "mget a b") == [OK, Simple("PONG"), NO_KEY]


def test_new_rules_hold_for_the_next_command(cluster: Cluster) -> None:
    """Also for a client on the fast path that had no restrictions."""
    client, admin = logged_in(cluster, "~* &* +@all"), cluster.connect()
    for _ in range(3):
        assert client.ask("set a 1") == OK
        cluster.run()
        assert client.connection.can_take_fast_path
        assert admin.ask("acl setuser app -set") == OK
        assert client.ask("set a 1") == no_command("set")
        assert admin.ask("acl setuser app +@all") == OK


def test_blocking_commands(make_cluster: MakeCluster) -> None:
    client = logged_in(make_cluster(), "~a* +@all -blmove")
    assert client.ask("blpop b 1") == NO_KEY
    assert client.ask("blmove a a left left 1") == no_command("blmove")
    client.ask("rpush a 1")
    assert client.ask("blpop a 1") == [b"a", b"1"]


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_scripts_have_the_rights_of_their_user(make_cluster: MakeCluster, at: int) -> None:
    cluster = make_cluster(voters=3)
    client = logged_in(cluster, "~a* &news +@all -incr", at)
    prefix = "ERR The user executing the script can't "

    def run(code: str, *keys: str) -> Any:
        reply = client.call(b"EVAL", code.encode(), b"%d" % len(keys), *map(str.encode, keys))
        return reply.text.partition(" script: ")[0] if isinstance(reply, Error) else reply

    assert run("return redis.call('set', 'a1', 'x')") == OK
    assert run("return 1", "b") == NO_KEY.text
    assert run("redis.call('set', 'a2', 1) return redis.call('set', 'b', 1)") == (
        f"{prefix}access at least one of the keys mentioned in the command arguments"
    )
    assert run("return redis.call('incr', 'a1')") == f"{prefix}run this command or subcommand"
    assert (
        run("return redis.call('publish', 'other', 'x')") == f"{prefix}publish to the channel mentioned in the command"
    )
    assert run("return redis.call('publish', 'news', 'x')") == 0
    assert run("return {redis.acl_check_cmd('get', 'a'), redis.acl_check_cmd('get', 'b')}") == [1, None]
    assert client.call(b"EVAL_RO", b"return redis.call('get', 'b')", b"0").text.startswith(prefix)
    client.pipeline("multi", "get a1")
    client.call(b"EVAL", b"return redis.call('get', 'b')", b"0")
    assert client.ask("exec")[1].text.startswith(prefix)
    [session] = client.pipeline("raft.session open")
    numbered = (b"RAFT.ONCE", b"%d" % session, b"1", b"EVAL", b"return redis.call('set', 'b', 1)", b"0")
    assert client.call(*numbered).text.startswith(prefix)
    assert cluster.connect().pipeline("get a2", "get b") == [b"1", None]
    cluster.advance(100)
    assert len({replica.machine.state_hash() for replica in cluster.replicas.values()}) == 1


KEYS_THAT_REDIS_OVERLOOKS: Final = [
    "sort a1 store get store b",
    "sort a1 limit 0 1 STORE by STORE b",
    "georadius a2 1 1 1 km count 1 STORE a STORE b",
    "georadiusbymember a2 x 1 km store a storedist b",
    "pfmerge b",
]


@pytest.mark.slow
@pytest.mark.parametrize("line", KEYS_THAT_REDIS_OVERLOOKS)
def test_keys_that_redis_overlooks(make_cluster: MakeCluster, line: str) -> None:
    """With one of these commands, a user of redis-server 7.0 can replace any key."""
    cluster = make_cluster()
    client, admin = logged_in(cluster, "~a* ~get ~by +@all"), cluster.connect()
    admin.pipeline("rpush a1 3 1 2", "geoadd a2 1 1 x", "set b secret")
    assert client.ask(line) == NO_KEY
    assert "can't access at least one of the keys" in client.ask(f"eval return(redis.call(unpack(ARGV))) 0 {line}").text
    assert admin.ask("get b") == b"secret"
    assert admin.ask("acl setuser app ~b") == OK
    assert not isinstance(client.ask(line.replace("pfmerge b", "pfmerge a3")), Error)


def test_unrestricted_scripts_stay_as_they_are(cluster: Cluster) -> None:
    """Their entries are not longer than before there were users."""
    client = logged_in(cluster, "~* &* +@all")
    assert client.connection.account.limited([b"EVAL", b"return 1", b"0"]) == [b"EVAL", b"return 1", b"0"]


def test_a_client_cannot_send_the_internal_command(cluster: Cluster) -> None:
    client = cluster.connect()
    client.ask("acl setuser app")
    assert client.ask("limited on ping").text.startswith("ERR unknown command")
    session = client.ask("raft.session open")
    assert client.ask(f"raft.once {session} 1 limited on set a 1").text.startswith("ERR unknown command")
    assert client.ask("raft.users 0 CHANGE").text.startswith("ERR unknown command")


def test_a_transaction_is_looked_at_again(cluster: Cluster) -> None:
    client, admin = logged_in(cluster, "~a* +@all"), cluster.connect()
    client.pipeline("multi", "set a 1", "incr a")
    admin.ask("acl setuser app -incr")
    reply = client.ask("exec")
    assert reply.text.startswith("EXECABORT Transaction discarded because of: NOPERM ACLs rules changed")
    assert reply.text.endswith("User app has no permissions to run the 'incr' command")
    assert client.ask("get a") is None


def test_numbered_commands(cluster: Cluster) -> None:
    client = logged_in(cluster, "~a* +@all")
    session = client.ask("raft.session open")
    assert client.ask(f"raft.once {session} 1 set b 1") == NO_KEY
    assert client.ask(f"raft.once {session} 1 set a 1") == OK


def test_a_numbered_command_cannot_be_in_another_one(cluster: Cluster) -> None:
    """Each level would copy all the words, and a thousand levels are too deep for Python."""
    client = logged_in(cluster, "~a* +@all")
    words = [b"RAFT.ONCE", b"1", b"1"] * 2000
    assert client.call(*words, b"SET", b"a", b"1").text.startswith("ERR unknown command 'RAFT.ONCE'")
    assert client.ask("get a") is None


# ---- clients that listen


def test_clients_end_that_may_no_longer_hear(cluster: Cluster) -> None:
    admin = cluster.connect()
    admin.ask("acl setuser app on nopass ~* &* +@all")
    lines = ("subscribe news", "subscribe other", "psubscribe n*", "monitor", "ping")
    clients = [cluster.connect() for _ in lines]
    for client, line in zip(clients, lines, strict=True):
        client.ask("auth app x")
        client.ask(line)
    admin.ask("acl setuser app resetchannels &news")
    assert [client.connection.closed for client in clients] == [False, True, True, False, False]
    admin.ask("acl setuser app -monitor")
    assert [client.connection.closed for client in clients] == [False, True, True, True, False]


def test_clients_stop_waiting_for_keys_of_others(make_cluster: MakeCluster) -> None:
    """Otherwise they would get an element, or the name of a key, hours after the rules have changed."""
    cluster = make_cluster()
    lines = ("blpop q 0", "xread block 0 streams q $", "client tracking on bcast", "blpop a 0", "client tracking on")
    clients = [logged_in(cluster, "~* +@all") for _ in lines]
    for client, line in zip(clients, lines, strict=True):
        client.ask("hello 3")
        client.send(line.encode().split())
    admin = cluster.connect()
    admin.ask("acl setuser app resetkeys ~a*")
    assert [client.connection.closed for client in clients] == [False, False, True, False, False]
    assert [clients[0].receive(), clients[1].receive(), clients[0].ask("get a")] == [NO_KEY, NO_KEY, None]
    assert admin.pipeline("rpush q 1", "lrange q 0 -1", "rpush a 1") == [1, [b"1"], 1]
    assert clients[3].receive() == [b"a", b"1"]


def test_the_connections_of_a_deleted_user_end(cluster: Cluster) -> None:
    client, admin = logged_in(cluster, "~* +@all"), cluster.connect()
    assert admin.ask("acl deluser app") == 1
    assert client.connection.closed
    client = logged_in(cluster, "~* +@all")
    assert client.ask("acl deluser app") == 1  # it gets the answer first
    assert client.is_closed


# ---- the whole cluster


def test_users_are_the_same_on_all_members(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(voters=3)
    admin = cluster.connect(at=2)
    assert admin.ask("acl setuser app on >pw ~a* +get") == OK
    for member in (1, 2, 3):
        client = cluster.connect(at=member)
        assert client.pipeline("auth app pw", "get a", "set a 1") == [OK, None, no_command("set")]
    assert len({replica.system_machine.digest() for replica in cluster.replicas.values()}) == 1


def test_changes_at_the_same_time_are_all_kept(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(voters=3)
    clients = [cluster.connect(at=member) for member in (1, 2, 3)]
    clients[0].ask("acl setuser app")
    for number, client in enumerate(clients):
        client.post(f"acl setuser app ~key{number} +get|{number}".encode().split())
    cluster.run()
    assert [client.wait() for client in clients] == [OK] * 3
    shown = clients[0].ask("acl getuser app")
    assert sorted(shown[7].split()) == [b"~key0", b"~key1", b"~key2"]


@pytest.mark.long
@pytest.mark.parametrize("change", ["acl setuser operator -acl", "acl deluser operator"])
def test_a_change_is_not_tried_again_without_the_right_to_it(make_cluster: MakeCluster, change: str) -> None:
    """Two operators take each other's rights away. The one whose change comes first wins."""
    cluster = make_cluster(voters=3)
    admin = cluster.connect()
    admin.ask("acl setuser operator on nopass +@all")
    operator = cluster.connect(at=3)
    assert operator.ask("auth operator x") == OK
    operator.post(b"acl setuser intruder on nopass ~* +@all".split())
    admin.post(change.encode().split())
    cluster.run()
    assert operator.receive() == no_command("acl|setuser", "operator")
    admin.wait()
    assert b"intruder" not in admin.ask("acl users")


def connect_again(cluster: Cluster, member: int) -> None:
    """The links of a member break and come back."""
    cluster.cut_off.clear()
    for peer in cluster.replicas.keys() - {member}:
        for one, other in ((member, peer), (peer, member)):
            cluster.replicas[one].on_link_down(other)
            cluster.replicas[one].on_link_up(other, cluster.replicas[other].machine.version)


@pytest.mark.long
@pytest.mark.parametrize("line", ["set a 2", "get a", "eval return(redis.call('set','a',2)) 0"])
def test_a_member_that_was_away_does_not_let_old_rights_count(make_cluster: MakeCluster, line: str) -> None:
    """Its clients send their commands after the change was confirmed, and before the member knows of it."""
    cluster = make_cluster(voters=3)
    client, admin = logged_in(cluster, "~* +@all", at=3), cluster.connect()
    assert client.ask("set a 1") == OK
    cluster.cut_off = {3}
    assert admin.ask("acl setuser app -set -get -eval") == OK
    client.send(line.encode().split())
    connect_again(cluster, 3)
    cluster.advance(300)
    assert client.receive().text.startswith("TRYAGAIN The rights of this user have just changed")
    assert client.ask("set a 2") == no_command("set")
    assert admin.ask("get a") == b"1"


def test_old_rights_do_not_count_if_a_snapshot_brings_the_new_ones(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(voters=3, snapshot_log_entries_max="5", storage_log_cache_bytes_max="0")
    cluster.does_jobs = True
    client, admin = logged_in(cluster, "~* +@all", at=3), cluster.connect()
    assert client.ask("set a 1") == OK
    cluster.cut_off = {3}
    assert admin.ask("acl setuser app -set") == OK
    leader, away = cluster.replicas[1].node.log, cluster.replicas[3].node.log
    while leader.snapshot_index <= away.last_index:
        admin.ask("incr b")
        cluster.advance(50)
    client.send(b"set a 2".split())
    connect_again(cluster, 3)
    cluster.advance(1000)
    assert away.snapshot_index
    assert client.receive().text.startswith("TRYAGAIN The rights of this user have just changed")
    assert admin.ask("get a") == b"1"


@pytest.mark.long
@pytest.mark.parametrize("rules", ["~* &* +@all", "~a ~b +@all"], ids=["everything", "some keys"])
@pytest.mark.parametrize("line", ["eval {} 0", "raft.once SESSION 1 eval {} 0", "multi|eval {} 0|exec"])
def test_a_member_that_was_away_does_not_run_scripts_with_old_rights(
    make_cluster: MakeCluster, rules: str, line: str
) -> None:
    cluster = make_cluster(voters=3)
    client, admin = logged_in(cluster, rules, at=3), cluster.connect()
    line = line.replace("SESSION", str(client.ask("raft.session open")))
    cluster.cut_off = {3}
    assert admin.ask("acl setuser app resetkeys ~a") == OK
    lines = line.format("return(redis.call('set','b',2))").encode().split(b"|")
    client.send(*map(bytes.split, lines))
    connect_again(cluster, 3)
    cluster.advance(300)
    *_, reply = [client.receive() for _ in lines]
    assert "The rights of this user have just changed" in reply.text
    assert admin.ask("get b") is None


@pytest.mark.slow
def test_a_read_that_has_waited_is_looked_at_again(make_cluster: MakeCluster) -> None:
    """With MAXLAG, the member waits until it knows how old its data is."""
    cluster = make_cluster(voters=3)
    client, admin = logged_in(cluster, "~a ~b +@all", at=3), cluster.connect()
    cluster.cut_off = {3}
    cluster.advance(5000)
    client.send(b"dirtyget b maxlag 99999".split())
    assert client.is_silent
    assert admin.ask("acl setuser app resetkeys ~a") == OK
    assert admin.ask("set b secret") == OK
    connect_again(cluster, 3)
    cluster.advance(300)
    assert client.receive() == NO_KEY


def test_a_member_that_was_away_runs_scripts_with_the_same_rights(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(voters=3)
    client, admin = logged_in(cluster, "~a +@all", at=3), cluster.connect()
    cluster.cut_off = {3}
    assert admin.ask("acl setuser other") == OK
    client.send(b"multi".split(), b"eval return(redis.call('set','a',2)) 0".split(), b"exec".split())
    connect_again(cluster, 3)
    cluster.advance(300)
    assert [client.receive() for _ in range(3)] == [OK, Simple("QUEUED"), [OK]]


def test_a_member_that_was_away_execute_what_is_still_allowed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(voters=3)
    client, admin = logged_in(cluster, "~* +@all", at=3), cluster.connect()
    cluster.cut_off = {3}
    assert admin.ask("acl setuser app -get") == OK
    client.send(b"set a 2".split())
    connect_again(cluster, 3)
    cluster.advance(300)
    assert client.receive() == OK
    assert client.ask("get a") == no_command("get")


def test_users_are_in_snapshots(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    cluster.connect().ask("acl setuser app on ~a* +get")
    system = cluster.replicas[1].system_machine
    other = make_cluster().replicas[1].system_machine
    other.restore(system.snapshot())
    assert other.digest() == system.digest()
    assert sum(other.digests()) == sum(system.digests())
    assert other.users.texts == {b"app": b"on ~a* resetchannels -@all +get"}


def test_members_that_redirect_clients_carry_changes_themselves(make_cluster: MakeCluster) -> None:
    assert make_cluster(voters=3, at=2, client_routing="redirect").connect().ask("acl setuser app") == OK


def test_long_rules_count_as_room_in_the_log(make_cluster: MakeCluster) -> None:
    """A pipeline of short scripts could otherwise become an entry that no message can carry."""
    cluster = make_cluster()
    client = logged_in(cluster, "+@all " + " ".join(f"~{number:0900}" for number in range(16)))
    sizes = []
    submit = cluster.replicas[1].submit

    def noted(request: Request) -> None:
        sizes.append((request.size_bytes, sum(len(arg) for argv in request.commands for arg in argv)))
        submit(request)

    cluster.replicas[1].submit = noted  # type: ignore[method-assign]
    assert client.pipeline(*["eval return(1) 0"] * 400) == [1] * 400
    assert all(counted >= needed * 0.9 for counted, needed in sizes)
    assert len(sizes) > 1


def test_too_much_is_refused(cluster: Cluster) -> None:
    admin = cluster.connect()
    rules = b" ".join(b"~%0900d" % number for number in range(20))
    assert admin.call(b"ACL", b"SETUSER", b"app", *rules.split()).text.endswith(
        "The rules of a user may have 16384 bytes together"
    )
    assert admin.call(b"ACL", b"SETUSER", b"x" * 300) == Error("ERR the name of a user can have at most 256 bytes")
    assert admin.ask("acl users") == [b"default"]


# ---- the default user and requirepass


@pytest.mark.slow
def test_requirepass_is_the_password_of_the_default_user(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(client_requirepass="old")
    admin = cluster.connect()
    assert admin.ask("auth old") == OK
    assert admin.ask("acl getuser default")[3] == [sha256(b"old")]
    assert admin.ask("acl setuser default >new") == OK
    for password in ("old", "new", "default old"):
        assert cluster.connect().ask(f"auth {password}") == OK
    assert admin.ask("config set requirepass newest") == OK
    assert cluster.connect().ask("auth new") == WRONG
    assert cluster.connect().ask("auth newest") == OK
    assert admin.ask("acl setuser default <newest") == OK
    assert cluster.connect().ask("auth newest") == WRONG


def test_the_default_user_may_be_restricted(cluster: Cluster) -> None:
    admin = logged_in(cluster, "~* &* +@all")
    other = cluster.connect()
    assert other.ask("set a 1") == OK
    assert admin.ask("acl setuser default -@all +get") == OK
    assert other.pipeline("get a", "set a 2") == [b"1", no_command("set", "default")]
    assert cluster.connect().pipeline("get a", "set a 2") == [b"1", no_command("set", "default")]


# ---- the file


def test_a_file_founds_the_users_of_a_new_cluster(make_cluster: MakeCluster, tmp_path: Path) -> None:
    file = tmp_path / "users.acl"
    file.write_text("# operators\nuser default off\n\nuser admin on >pw ~* &* +@all\n")
    cluster = make_cluster(client_users_file=str(file))
    assert cluster.connect().ask("ping") == NOAUTH  # from the first moment on
    admin = cluster.connect()
    assert admin.ask("auth admin pw") == OK
    cluster.advance(2000)
    assert cluster.replicas[1].system_machine.users.texts.keys() == {b"default", b"admin"}
    assert admin.ask("acl setuser app on ~a +get") == OK
    assert admin.ask("acl save") == OK
    assert file.read_text().splitlines()[1] == "user app on ~a resetchannels -@all +get"
    assert "pw" not in file.read_text()
    file.write_text("user admin on >pw ~* &* +@all\nuser new on nopass\n")
    assert admin.ask("acl load") == OK
    assert admin.ask("acl users") == [b"admin", b"default", b"new"]


@pytest.mark.long
@pytest.mark.parametrize("line", ["eval return(1) 0", "raft.once SESSION 1 eval return(1) 0"])
def test_scripts_wait_until_the_users_of_the_file_are_in_the_log(make_cluster: MakeCluster, line: str) -> None:
    cluster = make_cluster(voters=3)
    shared = cluster.frontend.shared
    shared._in_flight.add("users")  # as if the entry were on its way
    shared.users_of_file = {b"default": b"on nopass ~a* -@all +@all"}
    cluster.frontend.users.on_settings()
    client = cluster.connect()
    line = line.replace("SESSION", str(client.ask("raft.session open")))
    assert client.ask(line).text.startswith("TRYAGAIN The users in client.users_file are not yet")
    assert client.pipeline("multi", line, "exec")[2].text.startswith("EXECABORT")
    assert client.ask("set a 1") == OK
    shared._in_flight.clear()
    cluster.advance(2000)
    assert client.ask(line) == 1


def test_a_wrong_file_changes_nothing(make_cluster: MakeCluster, tmp_path: Path) -> None:
    file = tmp_path / "users.acl"
    file.write_text("user admin on nopass +@all\n")
    cluster = make_cluster(client_users_file=str(file))
    cluster.advance(2000)
    file.write_text("admin on\nuser a +nothing\nuser b\nuser b\nuser c (\nuser d >two words\n")
    admin = cluster.connect()
    admin.ask("auth admin x")
    reply = admin.ask("acl load").text
    for wrong in (
        ":1 should start with user",
        ":2: Error in applying operation '+nothing': Unknown command",
        "Duplicate user 'b' found on line 4",
        ":5: Unmatched",
        ":6: Syntax error",  # the word may be a part of a password
    ):
        assert wrong in reply
    assert admin.ask("acl users") == [b"admin", b"default"]


def test_a_member_does_not_start_without_its_file(make_cluster: MakeCluster, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="No such file"):
        make_cluster(client_users_file=str(tmp_path / "missing"))


def test_without_a_file(cluster: Cluster) -> None:
    assert [reply.text[:58] for reply in cluster.connect().pipeline("acl load", "acl save")] == [
        "ERR This member is not configured to use an ACL file (clie"
    ] * 2


@pytest.mark.parametrize("name", ["app", "monitor", "operator", "backup"])
def test_the_example_file(make_cluster: MakeCluster, name: str, tmp_path: Path) -> None:
    shipped = make_cluster(client_users_file="conf/users.acl").frontend.users.get(name.encode()).user
    assert (shipped.passwords, shipped.needs_no_password) == ((), False), "nobody can log in"
    file = tmp_path / "users.acl"
    file.write_text(Path("conf/users.acl").read_text().replace(f"user {name} on", f"user {name} on >secret"))
    cluster = make_cluster(client_users_file=str(file))
    lines = {
        "app": (
            *("set app:1 x", "publish app:news x", "eval return(1) 0", "fcall f 0"),
            *("sentinel masters", "role", "info replication", "client setname x"),
        ),
        "monitor": ("info", "ping", "raft.status", "raft.group list", "slowlog len", "latency latest", "acl log"),
        "operator": ("config set maxmemory 0", "raft.node list", "flushall", "acl users"),
        "backup": ("raft.status", "raft.snapshot list"),
    }
    refused = {
        "app": (
            *("get other", "flushall", "config set maxmemory 1", "raft.node list", "raft.snapshot list", "keys *"),
            *("function load replace x", "function restore x", "function delete x", "function flush", "script flush"),
        ),
        "monitor": (
            *("slowlog get", "slowlog reset", "latency reset", "monitor"),
            "get app:1",
            "config get requirepass",
            "raft.node remove 1",
            "acl users",
            "raft.snapshot read 1 0 1",
        ),
        "operator": (),
        "backup": ("get app:1", "raft.node remove 1", "keys *"),
    }
    client = cluster.connect()
    assert client.ask(f"auth {name} secret") == OK
    for line in lines[name]:
        reply = client.ask(line)
        assert not (isinstance(reply, Error) and reply.text.startswith("NOPERM")), line
    for line in refused[name]:
        assert client.ask(line).text.startswith("NOPERM"), line
    if name == "app":
        assert client.ask("subscribe +switch-master") == [b"subscribe", b"+switch-master", 1]


# ---- the log of refusals


@pytest.mark.parametrize("line", ["get b", "incr a", "auth app wrong"])
def test_the_log_names_the_refused_command(cluster: Cluster, line: str) -> None:
    client, admin = logged_in(cluster, "~a +@all -incr"), cluster.connect(resp3=True)
    client.ask("ping")
    client.send(line.encode().split())
    [entry] = admin.ask("acl log")
    assert f" cmd={line.split()[0]} ".encode() in entry[b"client-info"]


def test_refusals_are_limited(cluster: Cluster) -> None:
    client, admin = logged_in(cluster, "~a +@all"), cluster.connect()
    for number in range(300):
        client.send([b"GET", b"%d" % number * 1000])
    log = admin.ask("acl log 1000")
    assert len(log) == 128
    assert len(log[0][7]) == 256


def test_the_rules_of_a_user_are_read_when_somebody_needs_them(cluster: Cluster) -> None:
    """Once, each member read the rules of all users when it started. With 10,000 of them, this took many seconds."""
    client = cluster.connect()
    assert client.ask("acl setuser app on >secret ~app:* +get") == OK
    accounts = cluster.frontend.users
    assert list(accounts.texts) == [b"app", b"default"]
    assert list(accounts._used) == [b"default"]
    other = cluster.connect()
    assert other.ask("auth app secret") == OK
    assert list(accounts._used) == [b"default", b"app"]
    assert client.ask("acl setuser app resetkeys") == OK
    assert isinstance(other.ask("get app:1"), Error)
    assert client.ask("acl deluser app") == 1
    assert list(accounts._used) == [b"default"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "needs"),
    [
        ("xdelex s acked ids 1 1", "%W~s"),
        ("xackdel s g delref ids 1 1", "%W~s"),
        ("xnack s g fail ids 1 1", "%W~s"),
        ("xcfgset s idmp-maxsize 5", "%W~s"),
        ("xadd s idmp t t * f v", "%W~s"),
        ("xreadgroup group g c claim 0 maxcount 1 streams s >", "%R~s"),
        ("xread maxsize 1 streams s +", "%R~s"),
    ],
)
def test_rights_for_the_newer_commands_of_streams(make_cluster: MakeCluster, line: str, needs: str) -> None:
    cluster = make_cluster()
    client, admin = logged_in(cluster, f"{needs} +@stream"), cluster.connect()
    admin.pipeline("xadd s 1 f v", "xgroup create s g 0")
    assert not isinstance(client.ask(line), Error)
    other_half = "%R~s" if needs == "%W~s" else "%W~s"
    for rules, refusal in (
        (f"resetkeys ~t {other_half}", NO_KEY),
        ("~s db=1", NO_DATABASE),
        ("alldbs +@all -@stream", no_command(line.split()[0])),
    ):
        assert admin.ask(f"acl setuser app {rules}") == OK
        assert client.ask(line) == refusal


# ---- databases

NO_DATABASE = Error("NOPERM No permissions to access database")
NOT_IN_SCRIPT = "ERR ACL failure in script: No permissions to access database"


def test_rules_for_databases(client: Client) -> None:
    for rules, shown in (("db=3,1,03", b" db=1,3"), ("DB=2", b" db=2"), ("resetdbs", b" resetdbs"), ("alldbs", b"")):
        assert client.ask(f"acl setuser u {rules}") == OK
        assert client.ask("acl list")[1] == b"user u off resetchannels%b -@all" % shown
    assert client.ask("acl setuser u db=1 (db=2 +get)") == OK
    described = client.ask("acl getuser u")
    assert (described[-4:-2], described[-1][0][-2:]) == ([b"databases", b"db=1"], [b"databases", b"db=2"])
    assert client.ask("acl setuser u resetdbs") == OK
    assert client.ask("acl getuser u")[-4:-2] == [b"databases", b""]
    for rule in ("db=", "db=x", "db=1,"):
        assert client.ask(f"acl setuser u {rule}").text.endswith(f"'{rule}': Syntax error")
    for rule in ("db=-1", "db=99999999999"):
        assert client.ask(f"acl setuser u {rule}").text.endswith("The provided database ID is out of range")


def test_a_user_reaches_no_other_database(make_cluster: MakeCluster) -> None:
    client = logged_in(make_cluster(voters=3), "~* &* +@all db=1,2", at=2)
    in_0 = ["get a", "set a 1", "dirtyget a", "keys *", "scan 0", "dbsize", "flushdb", "watch a", "blpop a 1"]
    in_0 += ["memory usage a", "move a 1", "copy a b db 1", "eval return 0", "raft.once 1 1 del a", "clusterscan 0"]
    assert [client.ask(line) for line in in_0] == client.pipeline(*in_0) == [NO_DATABASE] * len(in_0)
    assert client.pipeline("ping", "publish a b", "select 1", "set a 1") == [Simple("PONG"), 0, OK, OK]
    from_1 = ["select 0", "move a 0", "copy a b db 0", "copy a b db 2 DB 0", "swapdb 0 1", "swapdb 1 0", "flushall"]
    from_1 += ["monitor", "sync", "raft.snapshot read 1 0 1", "cluster getkeysinslot 1 1", "raft.once 1 1 move a 0"]
    assert [client.ask(line) for line in from_1] == [NO_DATABASE] * len(from_1)
    assert client.ask("client tracking on bcast") == NO_KEY
    assert client.pipeline("copy a b db 2", "move a 2", "swapdb 1 2", "dbsize", "flushdb") == [1, 1, OK, 2, OK]
    assert client.ask("acl log 1")[0][3] == b"key"
    assert client.ask("acl dryrun app select 3") == b"User app has no permissions to access the '3' database"


def test_each_selector_has_its_own_databases(cluster: Cluster) -> None:
    client = logged_in(cluster, "+select (db=1 ~* +set) (db=2 ~* +get)")
    replies = client.pipeline("select 1", "set a 1", "get a", "select 2", "set a 1", "get a")
    assert replies == [OK, OK, NO_DATABASE, OK, NO_DATABASE, None]


def test_a_transaction_is_checked_in_the_databases_that_it_selects(cluster: Cluster) -> None:
    client = logged_in(cluster, "~* +@all db=1,99")
    # There is no database 99, so SET would write in database 0.
    assert client.pipeline("multi", "select 99", "set a 1", "discard")[2] == NO_DATABASE
    assert client.pipeline("multi", "select 1", "set a 1", "exec")[3] == [OK, OK]
    assert client.pipeline("multi", "select 0", "discard")[1] == NO_DATABASE
    client.pipeline("multi", "set a 2")
    assert cluster.connect().ask("acl setuser app db=2") == OK
    assert client.ask("exec").text.endswith("no permissions to access the '1' database")


def test_a_script_reaches_no_other_database(cluster: Cluster) -> None:
    client = logged_in(cluster, "~* +@all db=1,2 (+select)")
    assert client.ask("select 1") == OK
    for calls in ("'select',0) redis.call('get','a'", "'move','a',0", "'swapdb',0,1", "'flushall'"):
        assert client.call(b"EVAL", f"redis.call({calls})".encode(), b"0").text.startswith(NOT_IN_SCRIPT)
    assert client.call(b"EVAL", b"redis.call('select',2) return redis.call('incr','a')", b"0") == 1


def test_a_waiting_client_that_loses_its_database_is_refused(cluster: Cluster) -> None:
    client = logged_in(cluster, "~* +@all db=0")
    client.send([b"BLPOP", b"a", b"0"])
    assert cluster.connect().ask("acl setuser app db=0,1") == OK
    assert not client.connection.closed
    assert cluster.connect().ask("acl setuser app db=1") == OK
    assert client.receive() == Error("NOPERM No permissions to access database")


def test_entries_of_the_log_have_numbers_and_dates(cluster: Cluster) -> None:
    client = logged_in(cluster, "+acl")
    client.pipeline("get a", "set a 1")
    cluster.advance(100)
    client.ask("get a")
    again, once = (dict(zip(entry[::2], entry[1::2], strict=True)) for entry in client.ask("acl log"))
    assert (again[b"entry-id"], once[b"entry-id"]) == (0, 1)
    assert again[b"timestamp-last-updated"] - again[b"timestamp-created"] == 100
