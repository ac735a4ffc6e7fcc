"""Follows docs/operations/production.md, and the procedures that it links to."""

import itertools
import re
import shutil
import threading
import time
from contextlib import contextmanager, suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftkv.storage.archive import archives_in
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory
from tests.faults.topology import check_out
from tests.integration.site import OPERATOR, PATIENCE_S, PROXY, ROOT, Section, Site, production
from tests.support.programs import provide
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

SETTINGS = "/etc/raftkv/raftkv.toml"
PAUSE_S_MAX = 5
THINK_S = 0.01


def test_the_cluster_survives_both_drills(tmp_path):
    with Site(tmp_path, has_proxy=False) as site:
        site.set_up()
        lose_a_disk(site)
        restore(site, names_folder=False)


def test_the_backup_page_works_with_the_variables_of_production(tmp_path):
    with Site(tmp_path, has_proxy=False) as site:
        site.set_up()
        back_up(site)
        undo_a_flush(site)


def test_the_newest_disk_snapshot_is_recovered(tmp_path):
    with Site(tmp_path, has_proxy=False) as site:
        site.set_up()
        recover_from_snapshots(site)


@pytest.mark.deep
@pytest.mark.timed
def test_the_second_day(tmp_path):
    provide("haproxy")
    with Site(tmp_path, has_proxy=True) as site:
        site.checkout = check_out(LAST_RELEASE)
        site.set_up()
        rotations = (rotate_passwords, rotate_secret, rotate_certificates)
        for procedure in (upgrade, back_up, *rotations, replace_a_machine, lose_a_disk):
            with queue_in_use(site, procedure.__name__):
                procedure(site)
        restore(site, names_folder=False)
        restore(site, names_folder=True)


# ---- the application


def connect(site):
    """Without retries, so that a lost reply cannot be hidden."""
    url = site.translated(re.search(r"rediss://\S+", production("Start the proxy").text)[0])
    ca = site.path(OPERATOR, "ca.pem")
    return redis.Redis.from_url(url, ssl_ca_certs=str(ca), socket_timeout=PATIENCE_S, retry=Retry(NoBackoff(), 0))


@contextmanager
def queue_in_use(site, name):
    """A client pushes numbered jobs, and a worker pops them. None may be lost, and neither may wait for long."""
    numbers, pushed, popped, ends = itertools.count(), [], [], threading.Event()
    ends_pushing = threading.Event()

    def push(client):
        time.sleep(THINK_S)
        client.lpush("jobs", job := f"{name} {next(numbers)}".encode())
        return job

    def pop(client):
        return (client.brpop("jobs", 1) or [None])[-1]

    def keep_calling(call, results, end):
        while not end.wait(THINK_S):
            with suppress(redis.RedisError), connect(site) as client:
                while not end.is_set():
                    if job := call(client):
                        results.append((time.monotonic(), job))

    def wait_for_jobs():
        count = len(popped)
        wait_until("jobs are done", lambda: len(popped) > count + 10)

    producer = threading.Thread(target=keep_calling, args=(push, pushed, ends_pushing))
    worker = threading.Thread(target=keep_calling, args=(pop, popped, ends))
    producer.start()
    worker.start()
    try:
        wait_for_jobs()
        yield
        wait_for_jobs()
        ends_pushing.set()
        producer.join()
        with connect(site) as client:
            wait_until("the queue is empty", lambda: not client.llen("jobs"))
    finally:
        ends_pushing.set()
        ends.set()
        producer.join()
        worker.join()
    lost = {job for _, job in pushed} - {job for _, job in popped}
    pause_s = max(after[0] - before[0] for each in (pushed, popped) for before, after in itertools.pairwise(each))
    print(f"{name}: {len(pushed)} jobs, {len(lost)} lost, longest pause {pause_s:.1f} s")
    assert not lost
    assert pause_s < PAUSE_S_MAX


# ---- the procedures


def security(title):
    return Section(f"operations/security.md#{title}")


def rolling_restart(site, **settings):
    """`settings`: their values in TOML, by the names in their sections."""
    for machine in site.machines:
        for name, value in settings.items():
            site.edit(machine, SETTINGS, rf"^{name} = .*", f"{name} = {site.translated(value, machine)}")
        site.run(Section("operations/cluster.md#Rolling restart").code("systemctl"), machine)
        site.wait_ready(machine)
    site.wait_healthy()


def upgrade(site):
    steps = Section("operations/upgrades.md#Rolling upgrade")
    site.checkout = ROOT
    for machine in site.machines:
        site.run(steps.code("runuser"), machine)
    site.run(Section("operations/backups.md#Manual backups").blocks[0].replace(":7002", "10.0.0.2:7001"))
    rolling_restart(site)
    site.run(f"{steps.code('raftkv member verify')} --at 10.0.0.1:7001")
    site.repeat("raftkv status 10.0.0.1:7001", "rollback: possible")
    site.run(steps.code("raftkv upgrade finalize --at").replace("HOST:PORT", "10.0.0.1:7001 --yes"))
    assert "rollback: possible" not in site.run("raftkv status 10.0.0.1:7001")


def rotate_passwords(site):
    add, remove, change = security("Password rotation").blocks
    site.run(add)
    with connect(site) as outdated:
        site.replaced["app:APP-PASSWORD"] = "app:NEW-APP-PASSWORD"
        site.run(remove)
        with pytest.raises(redis.AuthenticationError):
            outdated.ping()
    site.run(change)
    assert site.attempt("raftkv call --at 10.0.0.1:7001 PING")[0] != 0
    site.replaced["ADMIN-PASSWORD"] = "NEW-ADMIN-PASSWORD"
    for machine in site.machines:
        site.edit(machine, SETTINGS, "ADMIN-PASSWORD", "NEW-ADMIN-PASSWORD")
    site.wait_healthy()


def rotate_secret(site):
    """Members with TLS use no secret, so they do without TLS meanwhile."""
    rotation = security("Secret rotation")
    for commands, name in ((security("The peer secret").blocks[0], "secret"), (rotation.blocks[0], "secret2")):
        site.run(commands, 1)
        for machine in site.machines[1:]:
            shutil.copy(site.path(1, f"/etc/raftkv/{name}"), site.path(machine, "/etc/raftkv"))
    for machine in site.machines:
        site.edit(machine, SETTINGS, r"^\[peer]", '[peer]\nsecret_file = ""\naccepted_secret_file = ""')
    rolling_restart(site, members='"optional"', secret_file='"/etc/raftkv/secret"')
    rolling_restart(site, members='"off"')
    for restart in "123":
        own, accepted = rotation.row(restart)
        rolling_restart(site, secret_file=own, accepted_secret_file=accepted)
    rolling_restart(site, members='"optional"')
    rolling_restart(site, members='"required"', secret_file='""')
    assert not [each for each in site.machines if re.search("(another|no) secret", site.log(each))]


def rotate_certificates(site):
    """The restart shows that the new files work, because a reload keeps the connections."""
    steps = security("Certificate rotation")

    def on_each_member(commands):
        for machine in site.machines:
            reloads = site.log(machine).count("settings_reloaded")
            site.run(commands, machine)
            wait_until("it has reloaded", lambda m=machine, n=reloads: site.log(m).count("settings_reloaded") > n)

    def distribute_ca():
        for machine in site.machines:
            site.path(machine, "ca.pem").write_text(site.path(OPERATOR, "ca.pem").read_text())
        on_each_member(f"{steps.code('install')}\nsystemctl reload raftkv")

    site.run(steps.code("mv"))
    site.create_ca()
    site.run(steps.code("cat"))
    distribute_ca()
    site.create_certificates(site.machines)
    on_each_member(steps.blocks[0])
    site.run(steps.code("openssl"))
    distribute_ca()
    assert site.path(OPERATOR, "ca.pem").read_text().count("BEGIN CERTIFICATE") == 1
    site.wait_healthy()
    rolling_restart(site)


def replace_a_machine(site):
    steps = production("Replace a machine")
    old, new = (re.escape(site.translated("10.0.0.3")), site.translated("10.0.0.4"))
    site.create_certificates([4])
    site.replaced["10.0.0.3:8001"] = "10.0.0.4:8001"
    site.start_new_member(4)
    members = site.repeat(steps.code("raftkv member list"), r"(?s)(voter.*){4}")
    site.edit(PROXY, "/etc/haproxy/haproxy.cfg", old, new)
    site.run(steps.code("systemctl reload"), PROXY)
    site.run(steps.code("systemctl disable"), 3)
    old_id = re.search(rf"(\d{{9}}).*{old}:", members)[1]
    site.run(steps.code("raftkv member remove").replace("ID", old_id))
    for machine in (1, 2):
        site.edit(machine, SETTINGS, old, new)
    site.machines = [1, 2, 4]
    site.wait_healthy()


def lose_a_disk(site):
    site.lose_disks([2])
    site.systemctl("start", 2)
    site.wait_healthy()


def backups(title):
    return Section(f"operations/backups.md#{title}")


def back_up(site):
    manual, job = backups("Manual backups").blocks
    alone, one_of_three = backups("Restoring a backup").blocks
    site.run(f"rm -f monday.raftkv\n{manual.replace(':7002', '10.0.0.2:7001')}")
    site.run(job)
    site.run(alone.splitlines()[0].replace("monday", "nightly"))
    site.run(one_of_three)
    site.run("raftkv export dump.rdb --backup nightly.raftkv")


def undo_a_flush(site):
    def follow(commands):
        commands = commands.replace("s3://backups/shop", "/mnt/backups").replace(" :7001", " 10.0.0.1:7001")
        return site.run(commands.replace("--until 14:05", "--before FLUSHALL"))

    call = "raftkv call --at 10.0.0.1:7001"
    site.run(f"{call} SET orders:17 paid")
    write_and_archive(site, "before-the-flush")
    site.run(f"{call} FLUSHALL")
    write_and_archive(site, "after-the-flush")
    found = follow(backups("Find the recovery target").blocks[0])
    assert "FLUSHALL" in found
    assert "orders:17" in found
    restore_keys = backups("Restore keys into the running cluster").blocks[0]
    follow(restore_keys)
    assert "paid" in site.run(f"{call} GET orders:17")
    with_options = restore_keys.replace("raftkv restore", "raftkv --tls --cacert ca.pem restore")
    follow(f"unset RAFTKV_TLS_CLIENTS RAFTKV_TLS_CA_CERT_FILE\n{with_options}")
    assert "start it: raftkv serve" in follow(backups("Restore to a new cluster").blocks[0])


def recover_from_snapshots(site):
    """The directory of a stopped member stands for the snapshot of its disk."""
    verify, recover = production("Lose the majority").blocks
    site.systemctl("stop", 3)
    site.repeat(production("Start the proxy").blocks[1].replace("passed", "newer"), "OK")
    for machine in (2, 1):
        site.systemctl("stop", machine)
    reports = {machine: site.run(verify, machine) for machine in site.machines}
    newest = max(site.machines, key=lambda each: last_entry_in(reports[each]))
    assert newest != 3
    member_id = re.search(r"member +(\d{9})", reports[newest])[1]
    recover = recover.strip().replace("ID=10.0.0.1", f"{member_id}=10.0.0.{newest}")
    assert "They join by themselves" in site.run(f"{recover} --yes", newest)
    site.lose_disks({*site.machines} - {newest})
    for machine in site.machines:
        site.systemctl("start", machine)
    site.wait_healthy()
    site.repeat(production("Lose all disks").blocks[1], "newer")


def last_entry_in(report):
    """(term, index), from the output of `raftkv wal verify`."""
    index, term = re.search(r"newest +entry (\d+) of term (\d+)", report).groups()
    return int(term), int(index)


def write_and_archive(site, value):
    write = production("Start the proxy").blocks[1].replace("passed", value)
    folder = str(site.directory / "mnt/backups")

    def is_archived():
        site.repeat(write, "OK")  # the archive of an idle cluster ends at its last write
        return any(each.complete_ms > written_ms for each in archives_in(Directory(Files()), folder))

    site.repeat(write, "OK")
    written_ms = time.time_ns() // 1_000_000
    wait_until("the archive is current", is_archived, PATIENCE_S)


def restore(site, *, names_folder):
    first, read, again = production("Lose all disks").blocks
    write_and_archive(site, value := f"passed-{names_folder}")
    site.lose_disks(site.machines)
    if names_folder:
        code, output = site.attempt(first, 1)
        assert code != 0
        ends = re.findall(r"backups/(\S+): from .* to entry \d+, (.*)", output)
        site.run(again.replace("FOLDER", max(ends, key=lambda each: each[1])[0]), 1)
    else:
        site.run(first, 1)
    for machine in site.machines:
        site.systemctl("start", machine)
    site.wait_healthy()
    site.repeat(read, value)
