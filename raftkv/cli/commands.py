"""All commands of ``raftkv`` as users see them: names, arguments, options and help pages.

This file imports nothing that takes long, so a help page appears at once. A command's work is in a file of its own,
which the command imports when it runs. (``serve`` has one option for each setting: see `ServeCommand`.)

A docstring is the help page. Its first sentence is also the command's line in ``raftkv --help``. A paragraph that
begins with a backspace (``\\b``) keeps its line breaks. The examples work beside a running ``raftkv dev``.
"""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import typer
from typer.core import TyperCommand, TyperGroup

from raftkv.cli.options import (
    At,
    DataDirectory,
    Json,
    KeyFile,
    MachineClass,
    MemberId,
    Password,
    SettingsFile,
    Until,
    Yes,
    full_address,
)

HERE = ":7001"
NOT_GIVEN = {"help": False, "version": False, "install_completion": False, "show_completion": False}
"""The defaults of the options that every command inherits. typer leaves them undefined, and then imports pydantic to
convert them. That takes as long as everything else that a help page needs."""


class Program(TyperGroup):
    """``raftkv`` with its commands in the order of this file."""

    def list_commands(self, ctx: Any) -> list[str]:
        """typer would list the commands with subcommands behind all others."""
        names = super().list_commands(ctx)
        for name, next_name in (("member", "password"), ("group", "password"), ("wal", "help"), ("kubernetes", "help")):
            names.remove(name)
            names.insert(names.index(next_name), name)
        return names


class WithoutGuess(TyperCommand):
    """Refuses an option that has two values. Usually the last one counts, and the first is dropped without a word."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        options = [each for each in self.get_params(ctx) if each.param_type_name == "option" and not each.multiple]
        single = {name for each in options if not getattr(each, "is_flag", False) for name in each.opts}
        given: dict[str, str] = {}
        words = iter(args)
        for word in words:
            name, has_value, value = word.partition("=")
            if name in single and name != "--password":
                value = value if has_value else next(words, "")
                if given.setdefault(name, value) != value:
                    raise typer.BadParameter(f"{name} is there twice: {given[name]!r} and {value!r}. Leave out one")
        return super().parse_args(ctx, args)


app = typer.Typer(
    name="raftkv",
    cls=Program,
    no_args_is_help=True,
    rich_markup_mode=None,  # to import rich takes longer than everything else that a help page needs
    context_settings={
        "help_option_names": ["-h", "--help"],
        "max_content_width": 100,
        "default_map": {**NOT_GIVEN, **dict.fromkeys(("member", "group", "wal", "kubernetes"), NOT_GIVEN)},
    },
    pretty_exceptions_enable=False,  # the pretty traceback shows local variables, and one of them may be the password
)


def _print_version(is_wanted: bool) -> None:
    if is_wanted:
        import importlib.metadata

        try:
            version = importlib.metadata.version("raftkv")
        except importlib.metadata.PackageNotFoundError:
            version = "(not installed, run from its source)"
        typer.echo(f"raftkv {version}")
        raise typer.Exit


@app.callback()
def raftkv(
    version: Annotated[  # noqa: ARG001 (its callback does the work)
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version.")
    ] = False,
    user: Annotated[
        str, typer.Option(metavar="NAME", help="Log in as this user. This and the next options stand before COMMAND.")
    ] = "",
    tls: Annotated[bool, typer.Option("--tls", help="Use TLS.")] = False,
    cacert: Annotated[str, typer.Option(metavar="FILE", help="Who signs the members' certificates.")] = "",
    cert: Annotated[str, typer.Option(metavar="FILE", help="Your own certificate.")] = "",
    key: Annotated[str, typer.Option(metavar="FILE", help="Its key, if that is in another file.")] = "",
) -> None:
    """A durable, linearizable key-value server for Redis clients, replicated with Raft.

    \b
    Try it:
      raftkv dev
      redis-cli -p 7001 set greeting hello

    With the variables RAFTKV_CLIENT_USER, RAFTKV_TLS_CLIENTS, RAFTKV_TLS_CA_CERT_FILE, RAFTKV_TLS_CERT_FILE and
    RAFTKV_TLS_KEY_FILE, as for raftkv serve, you need not repeat these options.
    """
    if user:
        os.environ["RAFTKV_CLIENT_USER"] = user
    given = {"CLIENTS": "required" if tls else "", "CA_CERT_FILE": cacert, "CERT_FILE": cert, "KEY_FILE": key}
    os.environ.update({f"RAFTKV_TLS_{name}": value for name, value in given.items() if value})


# ---- run members


class ServeCommand(TyperCommand):
    """Stands in for the command in `serve.py` until somebody calls it. The real one has an option for each setting, and
    no other command should wait for the import of all settings."""

    def make_context(self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any) -> Any:
        from raftkv.cli.serve import command

        return command().make_context(info_name, args, parent, **extra)


@app.command(cls=ServeCommand)
def serve() -> None:
    """Run one member of a cluster."""


@app.command()
def dev(
    serve_flags: Annotated[
        list[str] | None,
        typer.Argument(metavar="-- SERVE_FLAGS", help="Flags that each member's raftkv serve gets."),
    ] = None,
    nodes: Annotated[int, typer.Option(min=1, max=9, metavar="NUMBER", help="Number of members in each group.")] = 3,
    groups: Annotated[
        int, typer.Option(min=1, max=9, metavar="NUMBER", help="Number of groups. Each can have a part of the data.")
    ] = 1,
    data: Annotated[
        Path,
        typer.Option(metavar="DIR", help="Data of all members. It stays when the cluster stops."),
    ] = Path("data"),
    base_port: Annotated[
        int,
        typer.Option(min=1, max=65535, metavar="PORT", help="Client port of member 1. Member 2 has the next one."),
    ] = 7001,
    peer_base_port: Annotated[
        int | None,
        typer.Option(min=1, max=65535, metavar="PORT", help="Peer port of member 1. [default: 1000 above --base-port]"),
    ] = None,
    http_base_port: Annotated[
        int | None,
        typer.Option(min=1, max=65535, metavar="PORT", help="HTTP port of member 1. [default: 2000 above --base-port]"),
    ] = None,
    machine: Annotated[
        str, typer.Option(metavar="MODULE:CLASS", help="State machine to serve: redis, register, or your own class.")
    ] = "redis",
    verbose: Annotated[bool, typer.Option("--verbose", help="Show the whole log of each member.")] = False,
) -> None:
    """Run a whole cluster on this machine, until Ctrl-C.

    Each member is a process of its own. When writes work, you see how to connect. After that, you see warnings,
    new leaders, and members that end or are back. A member that was killed is not started again, but its last line
    shows the command that starts it.

    \b
    Examples:
      raftkv dev
      raftkv dev --groups 2 --data two --base-port 7201
      raftkv dev --nodes 5 --data five --base-port 7101 -- --log-level debug
    """
    from raftkv.cli.dev import BasePorts, run_cluster

    ports = BasePorts.from_client(base_port, peer_base_port, http_base_port)
    raise typer.Exit(run_cluster(nodes, data, ports, machine, serve_flags or [], groups, is_verbose=verbose))


# ---- ask and change a running cluster


@app.command()
def status(
    addresses: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="HOST:PORT", help="Client port of a member. :7001, the default, is a port of this machine."
        ),
    ] = None,
    at: At = "",
    password: Password = "",
    timeout_ms: Annotated[int, typer.Option(min=1, metavar="NUMBER", help="Milliseconds to wait.")] = 2000,
    json: Json = False,
) -> None:
    """Show the leader, and how much of the log each member has.

    One member is enough: it knows the others. Name several in case that one is down.

    Exit code 0: a leader is known. 1: no leader is known, or none of some group. 2: the input is wrong.

    \b
    Examples:
      raftkv status
      raftkv status :7001 :7002 || echo "no leader"
    """
    from raftkv.cli.status import show_status

    named = [*(addresses or ()), *([at] if at else ())]
    raise typer.Exit(0 if show_status(named or [HERE], password, timeout_ms / 1000, as_json=json) else 1)


@app.command()
def transfer(
    member_id: Annotated[
        int | None, typer.Argument(metavar="ID", min=1, help="Number of the member that is to lead.")
    ] = None,
    at: At = HERE,
    password: Password = "",
) -> None:
    """Make another member the leader.

    Without ID, the member with the newest log becomes the leader, in each group. No acknowledged write is lost or
    repeated.

    \b
    Examples:
      raftkv transfer
      raftkv transfer 2 --at :7001
    """
    from raftkv.cli import member

    member.transfer(member_id, at, password)


YesToMove = Annotated[
    bool,
    typer.Option(
        "--yes",
        help="Also if a receiving group has fewer voters, notify-stream is set, commands in use would be refused, or"
        " clients have to wait for a large key that changes all the time.",
    ),
]
WatchSeconds = Annotated[
    int,
    typer.Option(
        min=0, max=86400, metavar="NUMBER", help="How long to watch the clients before a whole database gets spread."
    ),
]
WATCH_S = 10


@app.command(cls=WithoutGuess)
def move(
    db: Annotated[int | None, typer.Option(min=0, metavar="NUMBER", help="The database.")] = None,
    to: Annotated[int | None, typer.Option(min=1, metavar="GROUP", help="The group that is to have it.")] = None,
    slots: Annotated[
        str | None, typer.Option(metavar="RANGES", help="Only these hash slots, such as 0-99,200.")
    ] = None,
    stop: Annotated[bool, typer.Option("--stop", help="Stop the move that is under way.")] = False,
    yes: YesToMove = False,
    watch_seconds: WatchSeconds = WATCH_S,
    at: At = HERE,
    password: Password = "",
) -> None:
    """Move a database, or slots of it, to another group.

    Clients go on using it at any member. A spread database becomes whole again. Ctrl-C stops the move, and the same
    command goes on with it.

    \b
    Examples, beside raftkv dev --groups 2:
      raftkv move --db 1 --to 2
      raftkv move --db 0 --slots 0-99,200 --to 2
      raftkv move --stop
    """
    from raftkv.cli import move as moving

    if stop and (db, to, slots) == (None, None, None):
        moving.stop(full_address(at), password)
    elif stop:
        raise typer.BadParameter("--stop takes no --db, --to or --slots: only one move is under way at a time")
    elif db is None or to is None:
        raise typer.BadParameter("name the database and its new group, as in --db 1 --to 2")
    else:
        moving.move(moving.MoveFlags(db, full_address(at), password, yes, watch_seconds), to, slots)


@app.command(cls=WithoutGuess)
def spread(
    db: Annotated[int, typer.Option(min=0, metavar="NUMBER", help="The database.")],
    groups: Annotated[
        str | None, typer.Option(metavar="NUMBERS", help="The groups that are to have it, such as 2,3. [default: all]")
    ] = None,
    yes: YesToMove = False,
    watch_seconds: WatchSeconds = WATCH_S,
    at: At = HERE,
    password: Password = "",
) -> None:
    """Divide a database among groups, by hash slots.

    Each group gets equally many slots, and as few as possible move. Repeat the command after you have added a group,
    or after Ctrl-C. Clients go on using the database at any member. MGET, MSET, DEL and transactions work on any keys,
    but a script, or a command such as RENAME, must keep to one slot. So the command first watches the clients, and
    names what would be refused.

    \b
    Examples, beside raftkv dev --groups 3:
      raftkv spread --db 0
      raftkv spread --db 0 --groups 2,3
    """
    from raftkv.cli import move as moving

    moving.spread(moving.MoveFlags(db, full_address(at), password, yes, watch_seconds), groups)


members = typer.Typer(help="List, add, remove or compare the members of a cluster.", no_args_is_help=True)
app.add_typer(members, name="member")


@members.command("list")
def member_list(at: At = HERE, password: Password = "", json: Json = False) -> None:
    """Show all members with their roles and addresses.

    \b
    Example:
      raftkv member list --at :7001
    """
    from raftkv.cli import member

    member.show_members(at, password, as_json=json)


@members.command("add")
def member_add(
    member_id: MemberId,
    address: Annotated[
        str, typer.Argument(metavar="HOST:PORT", help="Peer port of the new member, as the other members reach it.")
    ],
    learner: Annotated[bool, typer.Option("--learner", help="The member receives the log, but never votes.")] = False,
    group: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Its group, if the cluster has several.")
    ] = None,
    at: At = HERE,
    password: Password = "",
) -> None:
    """Add a member to the cluster, and wait until it has all data.

    The new member must run, with an empty data directory and --join. A member that joins adds itself, so you need this
    command only to wait until that is done, to add a learner, or to give an existing member another address.

    \b
    Example, with two terminals:
      raftkv serve --id 4 --data new4 --port 7004 --peer-port 8004 --join 127.0.0.1:7001
      raftkv member add 4 :8004 --at :7001
    """
    from raftkv.cli import member

    member.add(member_id, address, learner, at, password, group)


@members.command("remove")
def member_remove(member_id: MemberId, at: At = HERE, password: Password = "") -> None:
    """Remove a member from the cluster for ever.

    No other member can have its number later. If you remove the leader, another member leads first.

    \b
    Example:
      raftkv member remove 3 --at :7001
    """
    from raftkv.cli import member

    member.change("REMOVE", member_id, at, password)


@members.command("promote")
def member_promote(member_id: MemberId, at: At = HERE, password: Password = "") -> None:
    """Make a learner a voter, as soon as it has all data.

    \b
    Example:
      raftkv member promote 3 --at :7001
    """
    from raftkv.cli import member

    member.change("PROMOTE", member_id, at, password)


@members.command("demote")
def member_demote(member_id: MemberId, at: At = HERE, password: Password = "") -> None:
    """Make a voter a learner.

    It still receives the log, but no longer votes.

    \b
    Example:
      raftkv member demote 3 --at :7001
    """
    from raftkv.cli import member

    member.change("DEMOTE", member_id, at, password)


@members.command("verify")
def member_verify(at: At = HERE, password: Password = "") -> None:
    """Check that all members have the same data.

    The members go on serving. A member that is away, or that is taking a snapshot, is not compared.

    Exit code 1: a member has other data than the majority.

    \b
    Example:
      raftkv member verify --at :7001 || echo "look at the log of the leader"
    """
    from raftkv.cli import member

    raise typer.Exit(0 if member.verify(at, password) else 1)


groups_ = typer.Typer(help="List or remove the groups of a cluster.", no_args_is_help=True)
app.add_typer(groups_, name="group")


@groups_.command("list")
def group_list(at: At = HERE, password: Password = "", json: Json = False) -> None:
    """Show all groups with their members, databases and slots.

    \b
    Example:
      raftkv group list --at :7001
    """
    from raftkv.cli import group

    group.show_groups(at, password, as_json=json)


@groups_.command("remove")
def group_remove(
    number: Annotated[int, typer.Argument(metavar="GROUP", min=1, help="Number of the group.")],
    at: At = HERE,
    password: Password = "",
) -> None:
    """Remove a group that has no database and no slot, for ever.

    Its members stop. No other group can have its number later.

    \b
    Example, beside raftkv dev --groups 2:
      raftkv group remove 2 --at :7001
    """
    from raftkv.cli import group

    group.remove(number, at, password)


@app.command()
def password(
    directory: DataDirectory,
    remove: Annotated[bool, typer.Option("--remove", help="Let clients in without a password.")] = False,
) -> None:
    """Set a new password for the whole cluster, without the old one.

    Run it on the machine of any member. It asks for the new password, or reads it from its input. There is no flag for
    the password, because other users of the machine can see flags.

    \b
    Examples:
      raftkv password data/node1
      raftkv password data/node1 --remove
    """
    from raftkv.cli.password import change_password

    raise typer.Exit(0 if change_password(directory, remove) else 1)


# ---- files


@app.command()
def backup(
    address: Annotated[
        str, typer.Argument(metavar="HOST:PORT", help="Client port of a member. :7001 is a port of this machine.")
    ] = "",
    file: Annotated[str, typer.Argument(metavar="FILE", help="The new backup: a path, or s3://BUCKET/NAME.")] = "",
    verify: Annotated[str, typer.Option(metavar="FILE", help="Check this backup, and make no new one.")] = "",
    force: Annotated[bool, typer.Option("--force", help="Replace FILE if it exists.")] = False,
    encrypt_to: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY", envvar="RAFTKV_BACKUP_ENCRYPT_TO", help="Encrypt for this public key of age."),
    ] = None,
    key_file: KeyFile = None,
    password: Password = "",
) -> None:
    """Save the data of a running cluster in a file, or check one.

    Better ask a follower than the leader: it has the same data, and less work. `raftkv restore` makes a new cluster
    from the file. With several groups, any member will do: the file has the data of all, as one group.

    Exit code 1 with --verify: the file is damaged.

    \b
    Examples:
      raftkv backup :7002 monday.raftkv
      raftkv backup --verify monday.raftkv
    """
    from raftkv.cli.backup import check_backup, make_backup
    from raftkv.cli.source import opened

    if verify:
        if address:
            raise typer.BadParameter("--verify FILE needs no other argument")
        with opened(verify, key_file) as source:
            raise typer.Exit(0 if check_backup(source) else 1)
    if not address or not file:
        raise typer.BadParameter("name a member and a file (HOST:PORT FILE), or a backup to check (--verify FILE)")
    make_backup(address, file, force, password, " ".join(encrypt_to or ()))


@app.command(cls=WithoutGuess)
def restore(
    address: Annotated[str, typer.Argument(metavar="SOURCE", help="The backup.directory, or a file of raftkv backup.")],
    until: Until = "",
    before: Annotated[
        str,
        typer.Option(
            metavar="COMMAND",
            help="Go back to just before the last such command, such as FLUSHALL or 'DEL orders:17', or before a moment"
            " as for --until.",
        ),
    ] = "",
    data: Annotated[
        Path, typer.Option(metavar="DIR", help="New data directory. It must be empty or not exist.")
    ] = Path("restored"),
    member_id: Annotated[int, typer.Option("--id", min=1, metavar="ID", help="Number of the member.")] = 1,
    members: Annotated[
        str, typer.Option(metavar="1=HOST:PORT,...", help="Peer addresses of all members of the new cluster.")
    ] = "",
    peer_port: Annotated[
        int,
        typer.Option(min=1, max=65535, metavar="PORT", help="Without --members: peer port of the member."),
    ] = 8001,
    cluster_id: Annotated[
        str,
        typer.Option(metavar="ID", help="Id of the new cluster. By default it is computed from data and members."),
    ] = "",
    keys: Annotated[
        list[str] | None,
        typer.Option(metavar="PATTERN", help="With --into: the keys to take back, as for KEYS. May be repeated."),
    ] = None,
    into: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Write the keys into this running cluster, and make no new one.")
    ] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="With --into: replace keys that exist, except for the stream of changes.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="With --into: only show what would happen.")] = False,
    no_wait: Annotated[
        bool, typer.Option("--no-wait", help="With --into: search for COMMAND although the archive is behind.")
    ] = False,
    group: Annotated[
        int, typer.Option(min=0, metavar="N", show_default=False, help="Take only the keys of this group.")
    ] = 0,
    key_file: KeyFile = None,
    password: Password = "",
    machine: MachineClass = "",
    config: SettingsFile = None,
) -> None:
    """Go back to a backup, or to any moment of an archive.

    The command makes the data directory for one member of a new cluster, and prints the command that starts it. For a
    cluster of several members, run it once for each member, with the same moment and the same --members. Without
    --members the new cluster has one member, and others can join it. The old cluster does not change, and the two
    clusters never talk to each other. The new cluster has one group, with the databases of all old groups.

    With --keys and --into, the command writes some keys into a running cluster instead. Try --dry-run first.

    \b
    Examples:
      raftkv restore monday.raftkv --data data/new1
      raftkv restore monday.raftkv --data data/new2 --id 2 --members 1=10.1.0.1:8001,2=10.1.0.2:8001

    \b
    Examples for members with --backup-directory backups:
      raftkv restore backups --until 14:05 --data data/new3
      raftkv restore backups --before FLUSHALL --keys 'orders:*' --into :7001 --dry-run
    """
    from raftkv.cli.archive import keys_matcher, machine_maker
    from raftkv.cli.options import full_address
    from raftkv.cli.past import state_at
    from raftkv.cli.present import wait_for_present
    from raftkv.cli.restore import new_member, restore_file, restore_replayed
    from raftkv.cli.source import opened
    from raftkv.cli.take_back import Wanted, check_cluster, take_back

    with opened(address, key_file) as source:
        if keys or into or replace or dry_run:
            if not (keys and into):
                raise typer.BadParameter(
                    "to write into a running cluster, give both --keys PATTERN and --into HOST:PORT"
                )
            wanted, at = Wanted(keys_matcher(keys)), full_address(into)
            check_cluster(at, password)
            wait = None if no_wait else partial(wait_for_present, address=at, password=password)
            replay = state_at(
                source, until, before, machine_maker(machine, config), wait, group=group, trim=wanted.trim
            )
            raise typer.Exit(0 if take_back(replay, wanted, at, password, replace=replace, dry_run=dry_run) else 1)
        member = new_member(data, member_id, members, peer_port, cluster_id)
        flags = [*(("--config", str(config)) if config else ()), *(("--machine-class", machine) if machine else ())]
        if source.is_folder or until or before:
            replay = state_at(source, until, before, machine_maker(machine, config), group=group)
            restore_replayed(replay, member, flags)
        else:
            restore_file(source, member, flags, group)


@app.command(cls=WithoutGuess)
def history(
    directory: Annotated[str, typer.Argument(metavar="DIRECTORY", help="The backup.directory.")],
    keys: Annotated[
        list[str] | None,
        typer.Option(
            "--keys", "--key", metavar="PATTERN", help="List each change of these keys, as for KEYS. May be repeated."
        ),
    ] = None,
    since: Annotated[str, typer.Option(metavar="MOMENT", help="Begin here. Saves time in a large archive.")] = "",
    until: Until = "",
    key_file: KeyFile = None,
    machine: MachineClass = "",
    config: SettingsFile = None,
) -> None:
    """List what has removed many keys, or what has changed a key.

    Each line has a date and the number of a log entry, for `raftkv restore`. Removals are listed from 100 keys on, or
    from a fifth of all keys.

    Exit code 1: a part of the archive is missing or damaged.

    \b
    Examples for members with --backup-directory backups:
      raftkv history backups
      raftkv history backups --keys 'orders:*' --since '1h ago'
    """
    from raftkv.cli.archive import machine_maker
    from raftkv.cli.history import show_history
    from raftkv.cli.source import opened

    with opened(directory, key_file) as source:
        is_whole = show_history(source, [*filter(None, keys or ())], since, until, machine_maker(machine, config))
    raise typer.Exit(0 if is_whole else 1)


@app.command("import")
def import_(
    sources: Annotated[
        list[str],
        typer.Argument(
            metavar="SOURCE...",
            help="Files such as dump.rdb, a folder appendonlydir, or a running Redis: redis://[USER:PASSWORD@]HOST:PORT",
        ),
    ],
    at: At = HERE,
    password: Password = "",
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="With an RDB file: replace keys that exist. Without it, they stay. With append-only files (also their"
            " .base.rdb) or a running Redis: delete all data of the cluster first. The stream of changes stays.",
        ),
    ] = False,
    until_synced: Annotated[
        bool, typer.Option("--until-synced", help="With a running Redis: end when the cluster has all its data.")
    ] = False,
    finish: Annotated[
        bool,
        typer.Option(
            "--finish", help="The Redis is gone: complete an import that was interrupted, with what the cluster has."
        ),
    ] = False,
) -> None:
    """Copy the data of a Redis into a running cluster.

    A running Redis is followed until Ctrl-C: the cluster gets everything that applications write there. So they can go
    on, until you let them use the cluster.

    Of a Redis Cluster, name any node and add --until-synced, or name an RDB file of each master. It is not followed.

    If the command is interrupted, start it again.

    Exit code 1: something could not be imported. The output says what and why.

    \b
    Examples:
      raftkv import dump.rdb --at :7001
      raftkv import /var/lib/redis/appendonlydir --at :7001
      raftkv import redis://old-redis:6379 --at :7001
    """
    from raftkv.cli import migration

    is_complete = migration.import_from(sources, at, password, replace, until_synced, finish)
    raise typer.Exit(0 if is_complete else 1)


@app.command()
def export(
    file: Annotated[
        Path, typer.Argument(metavar="FILE", dir_okay=False, help="The new RDB file, or - for the output.")
    ],
    at: At = HERE,
    backup: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", exists=True, dir_okay=False, help="Export this backup, and not a running cluster."
        ),
    ] = None,
    functions: Annotated[bool, typer.Option("--functions", help="Export only the function libraries.")] = False,
    server: Annotated[
        Literal["redis", "valkey", "older"],
        typer.Option(
            "--for",
            help="Who loads the file, if fields of hashes have times to live: Redis from 7.4, Valkey from 9, or an"
            " older server, which loses these times.",
        ),
    ] = "redis",
    force: Annotated[bool, typer.Option("--force", help="Replace FILE if it exists.")] = False,
    password: Password = "",
) -> None:
    """Write all data into an RDB file for Redis 7.0 or newer.

    The file has the data of one moment. Clients are served meanwhile.

    \b
    Examples:
      raftkv export dump.rdb --at :7002
      raftkv export dump.rdb --backup monday.raftkv
    """
    from raftkv.cli.migration import export_file

    export_file(file, at, backup, password, force, functions, server)


@app.command()
def recover(
    directory: DataDirectory,
    members: Annotated[
        str, typer.Option(metavar="1=HOST:PORT,...", help="Peer addresses of the members that survived.")
    ] = "",
    without_entry: Annotated[
        int, typer.Option(metavar="INDEX", help="Index of a log entry to skip, because members crash at it.")
    ] = 0,
    founders: Annotated[
        str,
        typer.Option(
            metavar="1=HOST:PORT,...",
            help="With --members: cluster.members of the first start. Needed only if the command asks for it.",
        ),
    ] = "",
    cluster_name: Annotated[
        str,
        typer.Option(envvar="RAFTKV_CLUSTER_NAME", metavar="TEXT", help="With --founders: cluster.name."),
    ] = "raftkv",
    yes: Yes = False,
) -> None:
    """Repair a cluster that cannot start. This can lose acknowledged writes.

    --members: the majority of the members is lost for good. The survivor in DIR becomes the cluster. If members are
    only stopped, start them instead. If several members survived, compare them with `raftkv wal verify`. Recover the
    one whose newest entry has the highest term, and then the highest number. Let the others join it with new numbers.

    --without-entry: each member crashes when it applies a certain log entry. Skip that entry, on every member.

    The member in DIR may run, if it knows no leader. It then waits for this command, and goes on by itself.

    \b
    Examples, with all members stopped:
      raftkv recover data/node1 --members 1=127.0.0.1:8001
      raftkv recover data/node1 --without-entry 1234
    """
    from raftkv.cli.recover import recover_majority, skip_entry

    if bool(members) == bool(without_entry):
        raise typer.BadParameter("give either --members or --without-entry")
    if without_entry:
        skip_entry(directory, without_entry, yes)
    else:
        recover_majority(directory, members, founders, cluster_name, yes)


@app.command()
def secret(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The new file. An existing file never changes.")] = Path(
        "peer-secret"
    ),
) -> None:
    """Make a secret, by which the members trust each other.

    Copy the file to the machine of each member, readable only by the user of the member. Then start the members with
    --peer-secret-file FILE.

    \b
    Example:
      raftkv secret peer-secret
    """
    from raftkv.cli.secret import make_secret

    make_secret(file)


wal = typer.Typer(help="Read or check the log of a member.", no_args_is_help=True)
app.add_typer(wal, name="wal")


@wal.command("dump")
def wal_dump(directory: DataDirectory) -> None:
    """Print all records of a member's log, one on each line.

    Exit code 1: the log is damaged. The output ends there.

    \b
    Example:
      raftkv wal dump data/node1 | less
    """
    from raftkv.cli.wal import dump_log

    raise typer.Exit(0 if dump_log(directory) else 1)


@wal.command("verify")
def wal_verify(directory: DataDirectory) -> None:
    """Check the whole log of a member. Nothing changes.

    Exit code 1: the log is damaged, and a member cannot start with it.

    \b
    Example:
      raftkv wal verify data/node1 && echo sound
    """
    from raftkv.cli.wal import verify_log

    raise typer.Exit(0 if verify_log(directory) else 1)


# ---- in a pod

kubernetes = typer.Typer(help="Commands for the pods of the Helm chart.", no_args_is_help=True)
app.add_typer(kubernetes, name="kubernetes")


@kubernetes.command("begin", cls=WithoutGuess)
def kubernetes_begin(
    this_member: Annotated[bool, typer.Option("--this-member", help="Go on with the data of this pod.")] = False,
    source: Annotated[str, typer.Option("--from", metavar="SOURCE", help="Restore this archive or backup.")] = "",
    empty: Annotated[bool, typer.Option("--empty", help="Begin without data.")] = False,
    until: Until = "",
    key_file: KeyFile = None,
    yes: Yes = False,
) -> None:
    """Go on after most volumes are lost. This can lose acknowledged writes.

    Run it in one pod. The others join this one by themselves, and set their old data aside.

    \b
    Examples:
      kubectl exec -it db-2 -- raftkv kubernetes begin --this-member
      kubectl exec -it db-1 -- raftkv kubernetes begin --from s3://backups/shop
    """
    from raftkv.cli.kubernetes import begin

    if this_member + bool(source) + empty != 1:
        raise typer.BadParameter("give one of --this-member, --from SOURCE and --empty")
    if (until or key_file) and not source:
        raise typer.BadParameter("--until and --key-file need --from SOURCE")
    if this_member:
        begin.from_this_member(yes)
    else:
        begin.anew(source, until, key_file, yes)


@kubernetes.command("secrets")
def kubernetes_secrets(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="Where the Secret is mounted.")],
    password: Annotated[bool, typer.Option("--password", help="It needs a password.")] = False,
    certificate: Annotated[str, typer.Option(metavar="NAME,...", help="It needs a certificate for these names.")] = "",
) -> None:
    """Fill the chart's Secret, once. The init container runs this."""
    from raftkv.cli.kubernetes.secrets import fill_secret

    fill_secret(directory, password, certificate)


@kubernetes.command("start")
def kubernetes_start() -> None:
    """Run the member of this pod. The container runs this."""
    from raftkv.cli.serve import end_at_signals

    end_at_signals()
    from raftkv.cli.kubernetes.start import start

    raise typer.Exit(start())


@kubernetes.command("stop")
def kubernetes_stop() -> None:
    """Wait until the others can do without this pod. The preStop hook runs this."""
    from raftkv.cli.kubernetes.stop import stop

    stop()


# ---- manuals


@app.command("help", context_settings={"default_map": {}})  # not NOT_GIVEN["help"]
def help_(
    command: Annotated[
        list[str] | None, typer.Argument(metavar="COMMAND", help="One command. Without it, all are listed.")
    ] = None,
    machine: Annotated[
        str, typer.Option(metavar="MODULE:CLASS", help="State machine: redis, register, or your own class.")
    ] = "redis",
) -> None:
    """Show the Redis commands that raftkv has.

    With --machine, show the commands of your own state machine.

    \b
    Examples:
      raftkv help
      raftkv help getex
      raftkv help client list
    """
    from raftkv.cli.machine_commands import show_commands

    show_commands(command or [], machine)


@app.command()
def settings(
    check: Annotated[
        Path | None,
        typer.Option(
            "--check", metavar="FILE", help="Check this settings file, and the files that it names. Start nothing."
        ),
    ] = None,
) -> None:
    """Print all settings with their meaning and default.

    The output is a settings file to start from.

    With --check: exit code 2 if a setting is wrong. The output says which one, and why.

    \b
    Examples:
      raftkv settings > raftkv.toml
      raftkv settings --check raftkv.toml
    """
    if check is None:
        from raftkv.cli.settings import manual

        typer.echo(manual(), nl=False)
    else:
        from raftkv.cli import settings_check

        for line in settings_check.check(check):
            typer.echo(line)
