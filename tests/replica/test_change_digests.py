"""Edited and nondeterministic user code: at a restart, and between members.

A `Machine` has these checks in data format 12, and extensions in every format."""

from unittest import mock

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import ReplayDiffers
from raftkv.health.problems import assess
from raftkv.health.report import KnownGroup, MemberReport, _resources, read_info
from raftkv.replica.events import StateDifference
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.storage.digest_log import DigestLog, DigestRecord
from raftkv.web.readiness import why_unready
from raftkv.wire.peer import ChainQuery, ChainReply, ChainSample
from tests.support.cluster import Cluster

pytestmark = pytest.mark.usefixtures("format_12")


def flags_for(code):
    return {"machine" if code[0].isupper() else "redis-extensions": f"tests.support.edited_code:{code}"}


class EditedCluster(Cluster):
    def restart_with(self, member, code, accept=0):
        self._flags |= flags_for(code) | {"machine-accept-replay": str(accept)}
        self.restart(member)
        self.replicas[member].apply()

    def ask(self, member, line):
        return self.connect(at=member).ask(line)

    def snapshot(self, member):
        replica = self.replicas[member]
        number = replica.snapshots.request(replica.applied)
        self.run()
        return replica.snapshots.outcome_of(number)

    def unready(self):
        return [member for member in self.replicas if why_unready(self.open(member)._frontend)]

    def problems(self):
        groups = {1: KnownGroup(tuple(self.replicas), self.replicas[1].leader_id)}
        reports = [
            MemberReport(member, 1, groups, replica.leads, resources=_resources(self._info(member)))
            for member, replica in self.replicas.items()
        ]
        return assess(reports).problems

    def _info(self, member):
        return read_info(self.ask(member, "INFO raft").decode())

    def settle(self):
        self.advance(1500, step_ms=25)


@pytest.fixture
def start():
    clusters = []

    def start(code, voters=1):
        cluster = EditedCluster(voters, snapshot_idle_bytes_max="0", **(flags_for(code) if code else {}))
        cluster.does_jobs = True
        clusters.append(cluster)
        return cluster

    yield start
    for cluster in clusters:
        cluster.close()


# ---- a restart


@pytest.mark.parametrize(
    ("edit", "amount", "command"),
    [
        ("HigherFee", 10, "pay"),
        ("HigherFee", 100, "pay"),  # was accepted, and is refused
        ("NoFee", 101, "pay"),  # was refused, and is accepted
        ("NewArgument", 10, "pay"),
        ("Mailing", 10, "the effects of pay"),
        ("OtherSetup", 10, "setup"),
    ],
)
def test_a_changed_result_is_refused_and_the_remedy_works(start, edit, amount, command):
    cluster = start("Shop")
    *_, balance = cluster.connect().pipeline("OPEN cy", f"PAY ann bob {amount}", "OPEN di", "BALANCE ann")
    for _ in range(2):
        with pytest.raises(ReplayDiffers, match=f"result of {command}\\. .* start the previous code.* all members"):
            cluster.restart_with(1, edit)
    cluster.restart_with(1, "Shop")
    cluster.snapshot(1)
    cluster.restart_with(1, edit)
    cluster.settle()
    assert cluster.ask(1, "BALANCE ann") == balance
    assert not cluster.replicas[1].system_machine.outbox


def test_a_refactored_machine_is_accepted(start):
    cluster = start("Shop")
    cluster.connect().pipeline("PAY ann bob 10", "PAY ann bob 1000", "PAY ann bob 0")
    cluster.restart_with(1, "Refactored")
    assert cluster.ask(1, "PEEK ann") == 89


@pytest.mark.parametrize(
    ("lines", "command"),
    [
        (["TILL.ADD 5 a b"], "till.add"),
        (["TILL.BILL a 5"], "till.bill"),
        (["MULTI", "SET b 1", "TILL.ADD 5 a", "EXEC"], "till.add"),
        (["EVAL redis.call('till.bill',KEYS[1],5) 1 a"], "till.bill"),
    ],
)
def test_the_writes_of_an_extension_are_checked(start, lines, command):
    cluster = start("till")
    cluster.connect().pipeline(*lines)
    cluster.restart_with(1, "till_refactored")
    with pytest.raises(ReplayDiffers) as refusal:
        cluster.restart_with(1, "till_with_higher_fee")
    assert refusal.value.commands == [command]


def test_renamed_and_added_fields_pass_a_rolling_restart(start):
    cluster = start("Orders", 3)
    for member in (3, 2, 1, 3):
        assert cluster.ask(1, "ORDER tea") == OK
        cluster.restart_with(member, "EvolvedOrders")
        cluster.settle()
        assert cluster.problems() == cluster.unready() == []


def test_a_changed_first_value_leaves_the_recorded_one(start):
    cluster = start("Shop")
    cluster.restart_with(1, "OtherFirstValue")
    cluster.settle()
    assert cluster.replicas[1].machine.fees == 0


def test_accepting_needs_the_index_and_discards_new_effects(start):
    cluster = start("Shop")
    cluster.ask(1, "PAY ann bob 10")
    index = cluster.replicas[1].applied
    cluster.ask(1, "PAY ann bob 10")
    for wrong in (index - 1, index + 1):
        with pytest.raises(ReplayDiffers, match=f"--machine-accept-replay {index} "):
            cluster.restart_with(1, "Mailing", accept=wrong)
    cluster.restart_with(1, "Mailing", accept=index)
    cluster.settle()
    cluster.restart_with(1, "Mailing")
    assert cluster.ask(1, "PEEK bob") == 20
    assert not cluster.replicas[1].system_machine.outbox


def test_no_snapshot_is_taken_before_the_replay_has_passed(start):
    cluster = start("Shop")
    cluster.ask(1, "PAY ann bob 10")
    cluster.restart(1)
    assert cluster.replicas[1].snapshots.begin_at_once() == 0


def test_digests_of_an_entry_that_did_not_reach_the_disk_are_discarded(start):
    cluster = start("Shop")
    cluster.digests[1].append(DigestRecord(cluster.replicas[1].applied + 1, 1, {"pay": 1}, 0, 0, 0))
    cluster.restart(1)
    assert cluster.replicas[1].node.log.commit == cluster.replicas[1].node.log.last_index
    cluster.settle()
    assert cluster.ask(1, "PAY ann bob 10") == OK


def test_lost_digests_cause_no_alarm(start):
    cluster = start("Shop", 3)
    cluster.ask(3, "PAY ann bob 10")
    cluster.digests[3] = DigestLog()
    cluster.restart_with(3, "Shop")
    cluster.settle()
    assert cluster.problems() == cluster.unready() == []


def test_a_cluster_without_user_code_records_and_sends_nothing(start):
    cluster = start("", 3)
    queries = cluster.noted(1, ChainQuery)
    assert cluster.connect().pipeline("SET a 1", "JSON.SET j $ 1") == [OK, OK]
    cluster.settle()
    assert queries == []
    assert cluster.digests[1].first_from(0) is None


# ---- between members


def catch_up_with(cluster, code):
    """Member 3 misses a payment, and returns with this code. Returns the index of the payment."""
    cluster.cut_off_only({3})
    cluster.ask(1, "PAY ann bob 10")
    index = cluster.replicas[1].applied
    for number in range(20):
        cluster.ask(1, f"OPEN account{number}")
    cluster.restart_with(3, code)
    cluster.cut_off_only(set())
    return index


def test_a_member_that_catches_up_with_edited_code_serves_nothing_from_its_state(start):
    cluster = start("Shop", 3)
    index = catch_up_with(cluster, "HigherFee")
    frontend = cluster.open(3)._frontend
    for _ in range(30):
        cluster.step()
        assert why_unready(frontend)
    cluster.settle()
    assert cluster.unready() == [3]
    assert cluster.ask(3, "BALANCE ann") == 90
    assert cluster.ask(3, "PAY ann bob 89") == OK
    assert "has diverged" in cluster.ask(3, "PEEK ann").text
    assert "differs" in cluster.snapshot(3)
    [problem] = cluster.problems()
    assert (problem.kind, problem.members) == ("outvoted", [3])
    assert f"the result of pay differs in entry {index}." in problem.text

    cluster.restart_with(3, "Shop")
    cluster.settle()
    assert cluster.problems() == cluster.unready() == []
    assert cluster.ask(3, "PEEK bob") == 99


def test_a_member_that_missed_entries_of_the_previous_code_gets_a_snapshot(start, monkeypatch):
    monkeypatch.setattr(Snapshots, "_cut_log", lambda _self: None)  # as if the archive lacked the entries
    cluster = start("Shop", 3)
    cluster.cut_off_only({3})
    cluster.ask(1, "PAY ann bob 10")
    cluster.advance(100)
    for member in (1, 2, 3):
        cluster.snapshot(member)
        cluster.restart_with(member, "HigherFee")
    cluster.cut_off_only(set())
    cluster.settle()
    assert cluster.ask(3, "PEEK ann") == 90


def test_an_outvoted_member_keeps_the_quorum_and_is_not_quarantined(start):
    cluster = start("Shop", 3)
    catch_up_with(cluster, "HigherFee")
    cluster.settle()
    cluster.connect().send([b"RAFT.VERIFY"])
    cluster.settle()
    assert cluster.replicas[1].status().verdict.differing == [3]
    assert StateDifference not in map(type, cluster.events[3])
    cluster.cut_off_only({2})
    cluster.replicas[3].on_link_down(2)
    cluster.settle()
    assert cluster.ask(1, "PAY ann bob 1") == OK
    assert 3 in cluster.unready()


def test_an_outvoted_member_that_is_elected_runs_no_effect_and_hands_over(start):
    cluster = start("Shop", 3)
    catch_up_with(cluster, "Mailing")
    cluster.settle()
    replica = cluster.replicas[3]
    cluster.replicas[1].node.transfer_leadership(3)
    cluster.replicas[1].needs_turn = True
    with mock.patch.object(replica._comparison, "_hand_over"):  # its first tick would end its term
        cluster.run()
    assert replica.leads
    assert replica.system_machine.outbox
    assert replica.effects.take_due() == []
    cluster.settle()
    assert replica.leader_id in (1, 2)


def test_an_outvoted_member_that_has_answered_keeps_its_data(start):
    cluster = start("Shop", 3)
    for member in (2, 3):
        cluster.restart_with(member, "HigherFee")
    cluster.settle()
    assert cluster.ask(1, "PAY ann bob 100") == OK
    cluster.settle()
    [problem] = cluster.problems()
    assert (problem.kind, problem.members) == ("needs_rebuild", [1])
    assert "may be the acknowledged one" in problem.text
    with pytest.raises(ReplayDiffers):
        cluster.restart_with(1, "HigherFee")


@pytest.mark.parametrize("voters", [2, 3])
def test_without_a_majority_all_serve_the_data_of_the_leader(start, voters):
    cluster = start("Nondeterministic", voters)
    cluster.connect().pipeline("OPEN cy", "PAY ann bob 1")
    cluster.settle()
    [problem] = cluster.problems()
    assert problem.kind == "results_differ"
    assert "the result of pay differs" in problem.text
    assert len({cluster.ask(member, "BALANCE bob") for member in cluster.replicas}) == 1
    cluster.snapshot(2)
    cluster.restart_with(2, "Shop")
    cluster.settle()
    assert cluster.unready() == []
    assert cluster.problems() == [problem]


def test_votes_are_counted_again_if_a_voter_has_changed_sides(start):
    cluster = start("Shop", 3)
    catch_up_with(cluster, "HigherFee")
    cluster.settle()
    cluster.cut_off_only({3})
    chains = {member: replica.state.changes for member, replica in cluster.replicas.items()}
    chains[2].value = chains[3].value  # as by a snapshot
    cluster.digests[2].clear()
    replica = cluster.replicas[1]
    for member in (2, 3):
        replica.on_message(member, ChainReply([ChainSample(replica.applied, chains[3].value, {})]))
    assert cluster.unready() == [1, 3]
    chains[2].value += 1  # before member 3 has seen that they were equal
    cluster.cut_off_only(set())
    cluster.settle()
    assert len(cluster.unready()) <= 1


def test_each_shard_checks_its_part_of_a_transaction(start):
    cluster = start("till")
    cluster.add_group(2, [4, 5, 6])
    client = cluster.connect()
    client.send(b"RAFT.GROUP MOVE 0 2 SLOTS 0 8000".split())
    cluster.settle()
    assert client.receive() == OK
    cluster.restart_with(6, "till_with_higher_fee")
    cluster.settle()
    assert client.pipeline("MULTI", "TILL.ADD 5 a", "TILL.ADD 5 b", "EXEC")[-1] == [OK, OK]
    cluster.settle()
    assert cluster.unready() == [6]
    assert cluster.replicas[6].status().divergence.commands == ["till.add"]
    with pytest.raises(ReplayDiffers):
        cluster.restart_with(5, "till_with_higher_fee")
