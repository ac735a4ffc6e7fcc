# promtool test rules deploy/prometheus/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: a member dies, then a second one
    interval: 30s
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "1x60"}
      - {series: 'up{job="raftkv", instance="b"}', values: "1x9 0x50"}
      - {series: 'up{job="raftkv", instance="c"}', values: "1x29 0x30"}
      - {series: 'raftkv_quorum{job="raftkv", instance="a"}', values: "2x60"}
      - {series: 'raftkv_quorum{job="raftkv", instance="b"}', values: "2x9 stale"}
      - {series: 'raftkv_quorum{job="raftkv", instance="c"}', values: "2x29 stale"}
      - {series: 'raftkv_is_leader{job="raftkv", instance="a"}', values: "1x29 0x30"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftkvMembersDown}
      - eval_time: 7m
        alertname: RaftkvMembersDown
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: b}
            exp_annotations:
              summary: "b is down, or cannot be scraped"
              description: "Start the member, or check its network. Until then, the cluster tolerates fewer failures."
      - {eval_time: 7m, alertname: RaftkvInsufficientMembers}
      - {eval_time: 7m, alertname: RaftkvNoLeader}
      - eval_time: 17m
        alertname: RaftkvInsufficientMembers
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv}
            exp_annotations:
              summary: "Too few members are up for a quorum: commands wait or fail"
              description: "Start the missing members. If their data is lost, see docs/operations/troubleshooting.md, \"When a majority is lost\"."
      - eval_time: 17m
        alertname: RaftkvNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv}
            exp_annotations:
              summary: "The cluster has no leader: commands wait or fail"
              description: "Run raftkv status. Start the members that are down, and check their logs and the network between their peer ports."

  - name: a member falls behind, has a wrong clock, and its disk fills up
    interval: 1m
    input_series:
      - {series: 'raftkv_follower_lag_entries{job="raftkv", instance="a", member="2"}', values: "0x5 20000x30"}
      - {series: 'raftkv_clock_offset_seconds{job="raftkv", instance="a", member="3"}', values: "0x5 -7x30"}
      - {series: 'raftkv_clock_offset_seconds{job="raftkv", instance="b", member="3"}', values: "0x5 -7x30"}
      - {series: 'raftkv_disk_free_bytes{job="raftkv", instance="a"}', values: "4000x5 2000x30"}
      - {series: 'raftkv_disk_reserve_bytes{job="raftkv", instance="a"}', values: "1000x40"}
      - {series: 'raftkv_disk_is_full{job="raftkv", instance="a"}', values: "0x20 1x20"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftkvFollowerBehind}
      - eval_time: 15m
        alertname: RaftkvFollowerBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a, member: "2"}
            exp_annotations: {summary: "Member 2 has a replication lag of 20000 log entries"}
      - {eval_time: 5m, alertname: RaftkvWrongClock}
      - eval_time: 15m
        alertname: RaftkvWrongClock
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, member: "3"}
            exp_annotations:
              summary: "The clock skew of member 3 is 7s"
              description: "Synchronize the clocks with NTP. Above raft.clock_offset_ms_max, a leader transfers its leadership to a member with a better clock."
      - {eval_time: 5m, alertname: RaftkvDiskFillingUp}
      - eval_time: 15m
        alertname: RaftkvDiskFillingUp
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a}
            exp_annotations: {summary: "a has 1.953kiB of free disk space left"}
      - {eval_time: 15m, alertname: RaftkvDiskFull}
      - eval_time: 25m
        alertname: RaftkvDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, instance: a}
            exp_annotations:
              summary: "The disk of a is full"
              description: "Free disk space, enlarge the volume, or raise storage.quota_bytes if it is set. Writes get -MISCONF unless a majority has space. See docs/operations/troubleshooting.md#disk-full."

  - name: leaders change too often, and the disk of one member is slow
    interval: 1m
    input_series:
      - {series: 'raftkv_term{job="raftkv", instance="a"}', values: "1 1 1 2 3 4 5 5x60"}
      - {series: 'raftkv_term{job="raftkv", instance="b"}', values: "1 1 1 2 3 4 5 5x60"}
      - {series: 'raftkv_disk_sync_duration_seconds_bucket{job="raftkv", instance="a", le="0.1"}', values: "0+100x70"}
      - {series: 'raftkv_disk_sync_duration_seconds_bucket{job="raftkv", instance="a", le="0.25"}', values: "0+100x70"}
      - {series: 'raftkv_disk_sync_duration_seconds_bucket{job="raftkv", instance="a", le="+Inf"}', values: "0+100x70"}
      - {series: 'raftkv_disk_sync_duration_seconds_bucket{job="raftkv", instance="b", le="0.1"}', values: "0x70"}
      - {series: 'raftkv_disk_sync_duration_seconds_bucket{job="raftkv", instance="b", le="0.25"}', values: "0+100x70"}
      - {series: 'raftkv_disk_sync_duration_seconds_bucket{job="raftkv", instance="b", le="+Inf"}', values: "0+100x70"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftkvLeaderChangesOften}
      - eval_time: 6m
        alertname: RaftkvLeaderChangesOften
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv}
            exp_annotations:
              summary: "The cluster has had 4 leader elections in 15 minutes"
              description: "Look for slow disks (raftkv_disk_sync_duration_seconds), overloaded machines, or a bad network."
      - {eval_time: 30m, alertname: RaftkvLeaderChangesOften}
      - {eval_time: 5m, alertname: RaftkvSlowDisk}
      - eval_time: 20m
        alertname: RaftkvSlowDisk
        exp_alerts:
          - exp_labels: {severity: warning, instance: b}
            exp_annotations: {summary: "The p99 fsync latency of b is 248.5ms"}

  - name: memory is full, and snapshots fail
    interval: 1m
    input_series:
      - {series: 'raftkv_memory_used_bytes{job="raftkv", instance="a"}', values: "900x10 960x30"}
      - {series: 'raftkv_memory_limit_bytes{job="raftkv", instance="a"}', values: "1000x40"}
      - {series: 'raftkv_memory_used_bytes{job="raftkv", instance="no limit"}', values: "900x40"}
      - {series: 'raftkv_memory_limit_bytes{job="raftkv", instance="no limit"}', values: "0x40"}
      - {series: 'raftkv_snapshot_failed{job="raftkv", instance="a"}', values: "0x10 1x30"}
      - {series: 'raftkv_tls_certificate_days_left{job="raftkv", instance="a"}', values: "14x10 13x30"}
    alert_rule_test:
      - {eval_time: 10m, alertname: RaftkvMemoryFull}
      - eval_time: 20m
        alertname: RaftkvMemoryFull
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a}
            exp_annotations: {summary: "a uses over 95% of its memory limit"}
      - {eval_time: 9m, alertname: RaftkvCertificateEnds}
      - eval_time: 15m
        alertname: RaftkvCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a}
            exp_annotations:
              summary: "A TLS certificate in the chain of a expires within 14 days, or has expired"
      - {eval_time: 15m, alertname: RaftkvSnapshotFailed}
      - eval_time: 25m
        alertname: RaftkvSnapshotFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a}
            exp_annotations: {summary: "a cannot write snapshots, so its log grows"}

  - name: a member has other data, and another one had an unexpected exception
    interval: 1m
    input_series:
      - {series: 'raftkv_state_differs{job="raftkv", instance="a", member="3"}', values: "_x11 1x30"}
      - {series: 'raftkv_internal_errors_total{job="raftkv", instance="b"}', values: "0x10 1x30"}
    alert_rule_test:
      - {eval_time: 10m, alertname: RaftkvStateDiffers}
      - eval_time: 12m
        alertname: RaftkvStateDiffers
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, instance: a, member: "3"}
            exp_annotations:
              summary: "The data of member 3 has diverged from that of other members"
              description: "If a majority agrees, start the member once with --rebuild yes --join HOST:PORT, and test its RAM. See docs/operations/troubleshooting.md#diverged-data."
      - {eval_time: 10m, alertname: RaftkvInternalErrors}
      - eval_time: 12m
        alertname: RaftkvInternalErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: b}
            exp_annotations:
              summary: "b has had internal errors (unexpected exceptions)"
              description: "The log has the tracebacks. Correct the error if it is in your code, and otherwise report it with the log."
      - {eval_time: 35m, alertname: RaftkvInternalErrors}

  - name: user code has different results
    interval: 1m
    input_series:
      - {series: 'raftkv_results_differ{job="raftkv", instance="a"}', values: "0x10 1x10"}
    alert_rule_test:
      - {eval_time: 10m, alertname: RaftkvResultsDiffer}
      - eval_time: 12m
        alertname: RaftkvResultsDiffer
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, instance: a}
            exp_annotations:
              summary: "A custom state machine or extension gives different results on a than on another member"
              description: "Keep all data directories. raftkv status names the members, and says whether to restart or rebuild them. See docs/guides/changing-code.md#repair-diverged-members."

  - name: the archive is gone from the fifth minute on
    interval: 1m
    input_series:
      - {series: 'raftkv_backup_safe_age_seconds{job="raftkv", instance="a"}', values: "0x5 60+60x30"}
      - {series: 'raftkv_backup_safe_age_seconds{job="raftkv", instance="b"}', values: "0x5 60+60x30"}
    alert_rule_test:
      - {eval_time: 15m, alertname: RaftkvBackupTooOld}
      - eval_time: 20m
        alertname: RaftkvBackupTooOld
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv}
            exp_annotations:
              summary: "The writes of the last 15m 0s are not in the backup archive"
              description: "See backup_problem in INFO persistence. Check the storage at backup.directory, and the network to it."

  - name: group 2 loses its majority, and then its last member. Group 1 works
    interval: 1m
    input_series:
      - {series: 'raftkv_quorum{job="raftkv", instance="a", group="1"}', values: "2x40"}
      - {series: 'raftkv_quorum{job="raftkv", instance="b", group="1"}', values: "2x40"}
      - {series: 'raftkv_quorum{job="raftkv", instance="d", group="2"}', values: "2x19 stale"}
      - {series: 'raftkv_quorum{job="raftkv", instance="e", group="2"}', values: "2x9 stale"}
      - {series: 'raftkv_is_leader{job="raftkv", instance="a", group="1"}', values: "1x40"}
      - {series: 'raftkv_is_leader{job="raftkv", instance="d", group="2"}', values: "1x9 0x9 stale"}
      - {series: 'raftkv_other_group_has_leader{job="raftkv", instance="a", group="1", other_group="2"}', values: "1x9 0x30"}
      - {series: 'raftkv_other_group_has_leader{job="raftkv", instance="d", group="2", other_group="1"}', values: "1x19 stale"}
      - {series: 'raftkv_database_moving{job="raftkv", instance="a", group="1", db="db3", from="1", to="2"}', values: "_x10 1x30"}
      - {series: 'raftkv_database_moving{job="raftkv", instance="b", group="1", db="db3", from="1", to="2"}', values: "_x10 1x30"}
    alert_rule_test:
      - {eval_time: 9m, alertname: RaftkvInsufficientMembers}
      - {eval_time: 9m, alertname: RaftkvNoLeader}
      - eval_time: 15m
        alertname: RaftkvInsufficientMembers
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Too few members of shard 2 are up for a quorum: commands wait or fail"
              description: "Start the missing members. If their data is lost, see docs/operations/troubleshooting.md, \"When a majority is lost\"."
      - eval_time: 15m
        alertname: RaftkvNoLeader
        exp_alerts: &no_leader
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has no leader: commands wait or fail"
              description: "Run raftkv status. Start the members that are down, and check their logs and the network between their peer ports."
      - {eval_time: 30m, alertname: RaftkvNoLeader, exp_alerts: *no_leader}
      - {eval_time: 15m, alertname: RaftkvGroupOutOfReach}
      - {eval_time: 12m, alertname: RaftkvMoveStuck}
      - eval_time: 20m
        alertname: RaftkvMoveStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, db: db3, from: "1", to: "2"}
            exp_annotations:
              summary: "Resharding of db3 from shard 1 to shard 2 makes no progress"
              description: &stuck "It goes on by itself when these shards and shard 1 have leaders. See raftkv status. Other moves wait for it."

  - name: a long move copies keys, then gives slots, and then stands still
    interval: 1m
    input_series:
      - {series: 'raftkv_database_moving{job="raftkv", instance="a", group="1", db="db0", from="1", to="2"}', values: "1x60"}
      - {series: 'raftkv_move_keys_copied{job="raftkv", instance="a", group="1", db="db0", from="1", to="2"}', values: "0+1000x20 20000x39"}
      - {series: 'raftkv_move_slots_moved{job="raftkv", instance="a", group="1", db="db0", from="1", to="2"}', values: "0x20 1+1x19 20x19"}
    alert_rule_test:
      - {eval_time: 20m, alertname: RaftkvMoveStuck}
      - {eval_time: 40m, alertname: RaftkvMoveStuck}
      - eval_time: 52m
        alertname: RaftkvMoveStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, db: db0, from: "1", to: "2"}
            exp_annotations:
              summary: "Resharding of db0 from shard 1 to shard 2 makes no progress"
              description: *stuck

  - name: locks are short, though a follower that is cut off keeps one. Then one waits for group 2
    interval: 1m
    input_series:
      - {series: 'raftkv_is_leader{job="raftkv", instance="a", group="1"}', values: "1x20"}
      - {series: 'raftkv_is_leader{job="raftkv", instance="b", group="1"}', values: "0x20"}
      - {series: 'raftkv_lock_age_seconds{job="raftkv", instance="a", group="1", other_group="2"}', values: "0.01x9 60+60x4 stale"}
      - {series: 'raftkv_lock_age_seconds{job="raftkv", instance="b", group="1", other_group="2"}', values: "0+60x20"}
    alert_rule_test:
      - {eval_time: 9m, alertname: RaftkvOldLock}
      - eval_time: 12m
        alertname: RaftkvOldLock
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a, group: "1", other_group: "2"}
            exp_annotations:
              summary: "A cross-shard lock in shard 1 has waited for shard 2 for 3m 0s"
              description: "Commands for its keys fail. See docs/operations/troubleshooting.md, \"Keys stay locked\"."
      - {eval_time: 16m, alertname: RaftkvOldLock}

  - name: one member does not reach group 2, whose leaders change often, and whose archive is gone
    interval: 1m
    input_series:
      - {series: 'raftkv_is_leader{job="raftkv", instance="a", group="1"}', values: "1x20"}
      - {series: 'raftkv_is_leader{job="raftkv", instance="d", group="2"}', values: "1x20"}
      - {series: 'raftkv_other_group_has_leader{job="raftkv", instance="a", group="1", other_group="2"}', values: "0x20"}
      - {series: 'raftkv_term{job="raftkv", instance="a", group="1"}', values: "1x20"}
      - {series: 'raftkv_term{job="raftkv", instance="d", group="2"}', values: "1 2 3 4 5x16"}
      - {series: 'raftkv_backup_safe_age_seconds{job="raftkv", instance="a", group="1"}', values: "0x20"}
      - {series: 'raftkv_backup_safe_age_seconds{job="raftkv", instance="d", group="2"}', values: "0+60x20"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftkvNoLeader}
      - eval_time: 5m
        alertname: RaftkvGroupOutOfReach
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, instance: a, group: "1", other_group: "2"}
            exp_annotations:
              summary: "a cannot reach the leader of shard 2"
              description: "Its clients cannot use the keys of that shard. Look at the network between the peer ports."
      - eval_time: 5m
        alertname: RaftkvLeaderChangesOften
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has had 4 leader elections in 15 minutes"
              description: "Look for slow disks (raftkv_disk_sync_duration_seconds), overloaded machines, or a bad network."
      - eval_time: 15m
        alertname: RaftkvBackupTooOld
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "The writes to shard 2 of the last 15m 0s are not in the backup archive"
              description: "See backup_problem in INFO persistence. Check the storage at backup.directory, and the network to it."

  - name: the members report problems of group 2 for five minutes
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="memory_full", severity="critical"}', values: "1x5 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="archive_missing", severity="critical"}', values: "1x5 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="archive_failing", severity="warning"}', values: "1x5 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="link_broken", severity="warning"}', values: "1x5 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="acl_behind", severity="warning"}', values: "1x5 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="fenced", severity="critical"}', values: "1x5 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="missed_move", severity="warning"}', values: "1x5 stale"}
    alert_rule_test:
      - eval_time: 4m
        alertname: RaftkvOutOfMemory
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 is out of memory: writes get -OOM"
              description: "Delete keys, raise the limit as raftkv status says, or move slots to another shard. raftkv top-keys lists big keys."
      - {eval_time: 8m, alertname: RaftkvOutOfMemory}
      - eval_time: 4m
        alertname: RaftkvArchiveMissing
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has no backup archive: its keys cannot be restored"
              description: "Restart its members one by one, with the backup.directory of the other shards."
      - {eval_time: 8m, alertname: RaftkvArchiveMissing}
      - eval_time: 4m
        alertname: RaftkvArchiveFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 cannot write its backup archive"
              description: "raftkv status shows the error. Repair the storage at backup.directory."
      - {eval_time: 8m, alertname: RaftkvArchiveFailing}
      - eval_time: 4m
        alertname: RaftkvLinkBroken
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has running members that cannot connect to each other"
              description: "raftkv status names them. Check the network, its MTU, firewalls and certificates between their peer ports."
      - {eval_time: 8m, alertname: RaftkvLinkBroken}
      - eval_time: 4m
        alertname: RaftkvAclChangePending
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has not confirmed the latest ACL change"
              description: "Restore its quorum and its links to shard 1."
      - {eval_time: 8m, alertname: RaftkvAclChangePending}
      - eval_time: 4m
        alertname: RaftkvFenced
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has fenced members, which refuse all keys"
              description: "raftkv status gives the reason and the next step."
      - {eval_time: 8m, alertname: RaftkvFenced}
      - eval_time: 4m
        alertname: RaftkvMissedMove
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 was recovered to a state before a resharding, and may lack keys"
              description: "raftkv status says which keys it has dropped or lacks."
      - {eval_time: 8m, alertname: RaftkvMissedMove}

  - name: members that do not get in
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="handshake_refused", severity="critical"}', values: "1x5"}
      - {series: 'raftkv_problem{job="raftkv", instance="b", group="2", kind="single_voter", severity="warning"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvHandshakeRefused}
      - eval_time: 2m
        alertname: RaftkvHandshakeRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Members of shard 2 refuse a member's handshake, so commands fail there"
              description: "Do not recover the member, because that splits the cluster. Its log has the reason. Compare the secrets, certificates and settings of both sides."
      - {eval_time: 0m, alertname: RaftkvSingleVoter}
      - eval_time: 2m
        alertname: RaftkvSingleVoter
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has one voter, so it tolerates no failure"
              description: "Start the other members in cluster.join, or read their logs."

  - name: replaying
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="replaying", severity="critical"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvReplaying}
      - eval_time: 2m
        alertname: RaftkvReplaying
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 is replaying its log: commands wait or fail"
              description: "Wait, because a restart would begin the replay again."

  - name: commits stalled
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="commits_stalled", severity="critical"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvCommitsStalled}
      - eval_time: 2m
        alertname: RaftkvCommitsStalled
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has stalled commits: writes wait or fail"
              description: "Check the disks and the load of its members, and the network between them."

  - name: apply backlog
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="apply_backlog", severity="warning"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvApplyBacklog}
      - eval_time: 2m
        alertname: RaftkvApplyBacklog
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a member with a backlog of committed writes to apply"
              description: "raftkv status names the member. See docs/operations/troubleshooting.md, \"Slow member\"."

  - name: disk stalled
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="disk_stalled", severity="warning"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvDiskStalled}
      - eval_time: 2m
        alertname: RaftkvDiskStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a stalled disk"
              description: "raftkv status names the member. Check its volume, and stop no other member."

  - name: a new certificate is refused
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="certificate_refused", severity="warning"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RaftkvUnresolvedError}
      - eval_time: 7m
        alertname: RaftkvUnresolvedError
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2", kind: certificate_refused}
            exp_annotations:
              summary: "A member has logged certificate_refused, and has not recovered"
              description: "raftkv status names the member, and its log has the reason."

  - name: settings differ for longer than a rolling restart
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="settings_differ", severity="warning"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 20m, alertname: RaftkvSettingsDiffer}
      - eval_time: 35m
        alertname: RaftkvSettingsDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has inconsistent settings"
              description: "raftkv status shows the values. Correct them, and restart those members one by one."

  - name: a member has moved
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="address_differs", severity="warning"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 3m, alertname: RaftkvWrongPeerAddress}
      - eval_time: 6m
        alertname: RaftkvWrongPeerAddress
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a member that listens at another peer address than its membership lists"
              description: "raftkv status shows both addresses, and the remedy. See docs/operations/troubleshooting.md#wrong-peer-address."

  - name: available memory
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="memory_exhausted", severity="warning"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvMemoryExhausted}
      - eval_time: 2m
        alertname: RaftkvMemoryExhausted
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a member whose RSS is over 90% of its RAM, so the OOM killer may end it"
              description: "raftkv status names it. Restart it with more memory, or delete keys."

  - name: shards share the memory of a machine
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="memory_overcommitted", severity="warning"}', values: "1x15"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftkvMemoryOvercommitted}
      - eval_time: 11m
        alertname: RaftkvMemoryOvercommitted
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv}
            exp_annotations:
              summary: "The automatic memory limits of the shards on one machine overcommit its RAM"
              description: "raftkv status prints the CONFIG SET that fits."

  - name: a failed save
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="save_failed", severity="warning"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftkvSaveFailed}
      - eval_time: 6m
        alertname: RaftkvSaveFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "1"}
            exp_annotations:
              summary: "A member could not save its RDB file, so backup jobs get no current data"
              description: "raftkv status names the member and the cause. Remove the cause, and send SAVE."

  - name: index builds
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="index_too_large", severity="critical"}', values: "1x40"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="index_building", severity="warning"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvIndexTooLarge}
      - eval_time: 2m
        alertname: RaftkvIndexTooLarge
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a search index that does not fit into maxmemory"
              description: "FT.INFO shows which one. Drop it, delete keys, or raise maxmemory."
      - {eval_time: 29m, alertname: RaftkvIndexBuilding}
      - eval_time: 31m
        alertname: RaftkvIndexBuilding
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has been building search indexes for 30 minutes"
              description: "raftkv status shows the progress. Do not restart other members meanwhile."

  - name: a partial write
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="partial_write", severity="warning"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvPartialWrite}
      - eval_time: 1m
        alertname: RaftkvPartialWrite
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has stopped a script or transaction at a limit, after a write"
              description: "Each undo pauses the shard for as long as a restart. Find partial_write in the log, and split that script or raise its limit."

  - name: problems of user code
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="code_differs", severity="warning"}', values: "1x20"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="timer_stuck", severity="warning"}', values: "1x20"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="effect_stuck", severity="warning"}', values: "1x20"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="effects_paused", severity="warning"}', values: "1x20"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="migration_failed", severity="warning"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvMigrationFailed}
      - eval_time: 2m
        alertname: RaftkvMigrationFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "1"}
            exp_annotations:
              summary: "A state machine migration has failed, so the previous version keeps serving"
              description: "raftkv status shows the exception. Deploy a corrected migration or the previous code."
      - {eval_time: 14m, alertname: RaftkvCodeDiffers}
      - eval_time: 16m
        alertname: RaftkvCodeDiffers
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has members that run different code under the same state machine version"
              description: "raftkv status names the members. Deploy the same code on all of them."
      - {eval_time: 0m, alertname: RaftkvTimerStuck}
      - eval_time: 2m
        alertname: RaftkvTimerStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a failing state machine timer"
              description: "Find machine_raised in the leader's log, and correct the method that it names under a new version."
      - {eval_time: 4m, alertname: RaftkvEffectsPaused}
      - eval_time: 6m
        alertname: RaftkvEffectsPaused
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "1"}
            exp_annotations:
              summary: "A member runs no side effects, because effects.paused is set"
              description: "Unless this cluster is a copy, restart the members that raftkv status names without effects.paused."
      - {eval_time: 4m, alertname: RaftkvEffectStuck}
      - eval_time: 6m
        alertname: RaftkvEffectStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a durable effect that keeps failing"
              description: "Find effect_failed in the leader's log, and repair the effect or its receiver. raftkv outbox lists and discards pending effects."

  - name: the outbox fills up
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="outbox_full", severity="critical"}', values: "_ 1x5"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="outbox_filling", severity="warning"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvOutboxFull}
      - eval_time: 1m
        alertname: RaftkvOutboxFull
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 refuses writes, because its outbox of effects is full"
              description: "List the pending effects with raftkv outbox. Repair their receiver, discard some, or raise the limit that raftkv status names."
      - {eval_time: 1m, alertname: RaftkvOutboxFillingUp}
      - eval_time: 2m
        alertname: RaftkvOutboxFillingUp
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a nearly full outbox of effects"
              description: "List the pending effects with raftkv outbox. Repair their receiver, discard some, or raise the limit that raftkv status names."

  - name: a shard has members with different Raft log histories
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="history_differs", severity="critical"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvHistoryDiffers}
      - eval_time: 2m
        alertname: RaftkvHistoryDiffers
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has members with different Raft log histories"
              description: "Each may have the only copy of acknowledged writes. Keep all data directories, and run raftkv status."

  - name: a shard has a member with a corrupt Raft log
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="log_damaged", severity="critical"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvLogDamaged}
      - eval_time: 2m
        alertname: RaftkvLogDamaged
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a member with a corrupt Raft log"
              description: "Keep the member running, because it cannot restart until it has repaired the log. raftkv status says what prevents the repair."

  - name: a shard has a member that has found corrupt files on its disk
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="disk_damaged", severity="warning"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvDiskDamaged}
      - eval_time: 2m
        alertname: RaftkvDiskDamaged
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a member that has found corrupt files on its disk"
              description: "raftkv status names the member. Check or replace its disk."

  - name: a shard has a gap in its backup archive
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="archive_gap", severity="warning"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvArchiveGap}
      - eval_time: 2m
        alertname: RaftkvArchiveGap
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a gap in its backup archive"
              description: "It resumes with a new backup. Times within the gap cannot be restored."

  - name: a shard is overloaded, and its clients time out
    interval: 1m
    input_series:
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="2", kind="overloaded", severity="warning"}', values: "_ 1x5"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvOverloaded}
      - eval_time: 2m
        alertname: RaftkvOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 is overloaded, and its clients time out"
              description: "Reduce the load, check SLOWLOG, and bound the connection pools. To add throughput, move whole databases or prefixes to other shards, or shard single-key commands and use cluster clients. See docs/operations/sharding.md#use-all-cores."

  - name: one member is near its capacity, and another has only a peak
    interval: 1m
    input_series:
      - {series: 'raftkv_cpu_seconds_total{job="raftkv", instance="a"}', values: "0+48x15"}
      - {series: 'raftkv_cpu_seconds_total{job="raftkv", instance="b"}', values: "0+60x5 336+36x9"}
    alert_rule_test:
      - {eval_time: 9m, alertname: RaftkvHighCpu}
      - eval_time: 13m
        alertname: RaftkvHighCpu
        exp_alerts:
          - exp_labels: {severity: warning, job: raftkv, instance: a}
            exp_annotations:
              summary: "a uses 80% of a CPU core"
              description: "A member executes commands on one core, so a peak may overload it. Check SLOWLOG, bound the connection pools, or add shards. See docs/operations/troubleshooting.md#overload."

  - name: all members die, and then their targets disappear
    interval: 1m
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "0x10 stale"}
      - {series: 'up{job="raftkv", instance="b"}', values: "1x4 0x5 stale"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftkvClusterDown}
      - eval_time: 7m
        alertname: RaftkvClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv}
            exp_annotations:
              summary: "All members are down, or cannot be scraped"
              description: "Start the members. If they are running, check their HTTP ports and the scrape configuration."
      - eval_time: 20m
        alertname: RaftkvClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv}
            exp_annotations:
              summary: "All members are down, or cannot be scraped"
              description: "Start the members. If they are running, check their HTTP ports and the scrape configuration."

  - name: a long script
    interval: 1m
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "1x5"}
      - {series: 'raftkv_script_running_seconds{job="raftkv", instance="a", group="2", script="sha"}', values: "10 70 130 stale"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftkvScriptRunning}
      - {eval_time: 2m, alertname: RaftkvClusterDown}
      - eval_time: 2m
        alertname: RaftkvScriptRunning
        exp_alerts:
          - exp_labels: {severity: critical, job: raftkv, group: "2", script: sha}
            exp_annotations:
              summary: "Shard 2 is running the long script sha: clients wait"
              description: "Do not restart the members, because they would run it again. raftkv status says how to skip an endless one."
      - {eval_time: 4m, alertname: RaftkvScriptRunning}

  - name: a follower is partitioned from its peers, and every scrape succeeds
    interval: 10s
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "1x60"}
      - {series: 'up{job="raftkv", instance="b"}', values: "1x60"}
      - {series: 'up{job="raftkv", instance="c"}', values: "1x60"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="member_down", severity="warning"}', values: "_x6 1x36 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="b", group="1", kind="member_down", severity="warning"}', values: "_x6 1x36 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="c", group="1", kind="no_quorum", severity="critical"}', values: "_x6 1x36 stale"}
    alert_rule_test:
      - {eval_time: 5m30s, alertname: RaftkvMemberUnreachable}
      - eval_time: 6m
        alertname: RaftkvMemberUnreachable
        exp_alerts:
          - &first_is_unreachable
            exp_labels: {severity: warning, job: raftkv, group: "1"}
            exp_annotations:
              summary: "Shard 1 has a member that its peers cannot reach"
              description: &unreachable "Run raftkv status with the addresses of all members. Start the missing member, or check the network, its MTU and firewalls between the peer ports."
      - {eval_time: 6m, alertname: RaftkvMembersDown}
      - {eval_time: 8m, alertname: RaftkvMemberUnreachable}

  - name: the links of a follower in shard 2 are stalled, so its health reports do not arrive, and its own problems vary
    interval: 10s
    input_series:
      - {series: 'up{job="raftkv", instance="d"}', values: "1x30"}
      - {series: 'up{job="raftkv", instance="f"}', values: "1x30"}
      - {series: 'raftkv_problem{job="raftkv", instance="d", group="2", kind="member_down", severity="warning"}', values: "1x30"}
      - {series: 'raftkv_problem{job="raftkv", instance="f", group="2", kind="handshake_refused", severity="critical"}', values: "1 stale _x10 1x3 stale"}
    alert_rule_test:
      - {eval_time: 2m30s, alertname: RaftkvLinkBroken}
      - {eval_time: 2m30s, alertname: RaftkvHandshakeRefused}
      - eval_time: 5m
        alertname: RaftkvMemberUnreachable
        exp_alerts:
          - &second_is_unreachable
            exp_labels: {severity: warning, job: raftkv, group: "2"}
            exp_annotations:
              summary: "Shard 2 has a member that its peers cannot reach"
              description: *unreachable

  - name: a member is unreachable, and one in nine of its scrapes fails
    interval: 10s
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "1x36"}
      - {series: 'up{job="raftkv", instance="c"}', values: "0 1x7 0 1x7 0 1x7 0 1x7 0"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="member_down", severity="warning"}', values: "1x36"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftkvMemberUnreachable, exp_alerts: [*first_is_unreachable]}
      - {eval_time: 6m, alertname: RaftkvMemberUnreachable, exp_alerts: [*first_is_unreachable]}

  - name: a member of shard 1 is down, and one of shard 2 is partitioned
    interval: 10s
    input_series:
      - {series: 'up{job="raftkv", instance="c"}', values: "0x30"}
      - {series: 'up{job="raftkv", instance="f"}', values: "1x30"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="member_down", severity="warning"}', values: "1x30"}
      - {series: 'raftkv_problem{job="raftkv", instance="d", group="2", kind="member_down", severity="warning"}', values: "1x30"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftkvMemberUnreachable, exp_alerts: [*first_is_unreachable, *second_is_unreachable]}

  - name: in a rolling restart, each member is down for 50 s, and some member always misses another
    interval: 10s
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "0x4 1x24"}
      - {series: 'up{job="raftkv", instance="b"}', values: "1x5 0x4 1x18"}
      - {series: 'up{job="raftkv", instance="c"}', values: "1x11 0x4 1x12"}
      - {series: 'raftkv_problem{job="raftkv", instance="a", group="1", kind="member_down", severity="warning"}', values: "_x6 1x11 stale"}
      - {series: 'raftkv_problem{job="raftkv", instance="c", group="1", kind="member_down", severity="warning"}', values: "1x11 stale"}
    alert_rule_test: &restart_is_quiet
      - {eval_time: 1m, alertname: RaftkvMemberUnreachable}
      - {eval_time: 1m30s, alertname: RaftkvMemberUnreachable}
      - {eval_time: 2m, alertname: RaftkvMemberUnreachable}
      - {eval_time: 2m30s, alertname: RaftkvMemberUnreachable}
      - {eval_time: 3m, alertname: RaftkvMemberUnreachable}
      - {eval_time: 3m30s, alertname: RaftkvMemberUnreachable}
      - {eval_time: 5m, alertname: RaftkvMemberUnreachable}

  - name: in a rolling restart with service discovery, each member has no target for 90 s
    interval: 10s
    input_series:
      - {series: 'up{job="raftkv", instance="a"}', values: "_x9 1x20"}
      - {series: 'up{job="raftkv", instance="b"}', values: "1x12 stale _x8 1x7"}
      - {series: 'up{job="raftkv", instance="c"}', values: "1x30"}
      - {series: 'raftkv_problem{job="raftkv", instance="c", group="1", kind="member_down", severity="warning"}', values: "1x9 stale _x2 1x8 stale"}
    alert_rule_test: *restart_is_quiet
