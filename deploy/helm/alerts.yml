# Alerts for raftkv. `promtool test rules alerts_test.yml` shows when each of them fires.
# The names of the first four are those that operators know from etcd.
# The label "group" exists only if the cluster has several groups.
groups:
  - name: raftkv
    rules:
      - alert: RaftkvMembersDown
        expr: up{job="raftkv"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The cluster works without it, but it survives the loss of fewer further members."

      - alert: RaftkvInsufficientMembers
        expr: count by (job, group) (raftkv_quorum) < max by (job, group) (raftkv_quorum)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Too few members{{ with $labels.group }} of shard {{ . }}{{ end }} are up: writes and reads wait"
          description: "Start the missing members. If their data is lost, see docs/operations/troubleshooting.md, \"When a majority is lost\"."

      - alert: RaftkvNoLeader
        # If all members of a group are down, only the other groups tell of it.
        expr: max by (job, group) (raftkv_is_leader or label_replace(raftkv_other_group_has_leader, "group", "$1", "other_group", "(.+)")) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No member{{ with $labels.group }} of shard {{ . }}{{ end }} leads: writes and reads wait"

      - alert: RaftkvLeaderChangesOften
        expr: max by (job, group) (changes(raftkv_term[15m])) >= 4
        labels: {severity: warning}
        annotations:
          summary: "The leader{{ with $labels.group }} of shard {{ . }}{{ end }} has changed {{ $value }} times in 15 minutes"
          description: "Look for slow disks (raftkv_disk_sync_duration_seconds), overloaded machines, or a bad network."

      - alert: RaftkvClusterDown
        # With service discovery, members that are gone leave no target.
        expr: max by (job) (up{job="raftkv"}) == 0 or absent(up{job="raftkv"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No member answers"
          description: "Start the members. If they are running, check their HTTP ports and the scrape configuration."

      - alert: RaftkvScriptRunning
        expr: max by (job, group, script) (raftkv_script_running_seconds) > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} is running the long script {{ $labels.script }}: clients wait"
          description: "Do not restart the members, because they would run it again. raftkv status says how to skip an endless one."

      - alert: RaftkvGroupOutOfReach
        expr: raftkv_other_group_has_leader == 0 and on (job, other_group) label_replace(raftkv_is_leader == 1, "other_group", "$1", "group", "(.+)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not reach the leader of shard {{ $labels.other_group }}"
          description: "Its clients cannot use the keys of that shard. Look at the network between the peer ports."

      - alert: RaftkvMoveStuck
        expr: max by (job, db, from, to) (raftkv_database_moving) == 1 unless on (job, db, from, to) (changes(raftkv_move_slots_moved[5m]) > 0 or changes(raftkv_move_keys_copied[5m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The move of {{ $labels.db }} from shard {{ $labels.from }} to shard {{ $labels.to }} makes no progress"
          description: "It goes on by itself when these shards and shard 1 have leaders. See raftkv status. Other moves wait for it."

      - alert: RaftkvOldLock
        # Only the leader counts: a follower that is cut off keeps locks that are long gone.
        expr: raftkv_lock_age_seconds > 5 and on (job, instance) raftkv_is_leader == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A lock in shard {{ $labels.group }} has waited for shard {{ $labels.other_group }} for {{ $value | humanizeDuration }}"
          description: "Commands for its keys fail. See docs/operations/troubleshooting.md, \"Keys stay locked\"."

      - alert: RaftkvFollowerBehind
        expr: raftkv_follower_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is {{ $value }} entries behind"

      - alert: RaftkvApplyBacklog
        expr: max by (job, group) (raftkv_problem{kind="apply_backlog"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a member that applies writes late"
          description: "raftkv status names the member. See docs/operations/troubleshooting.md, \"Slow member\"."

      - alert: RaftkvSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(raftkv_disk_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} needs {{ $value | humanizeDuration }} for a write"

      - alert: RaftkvWrongClock
        expr: max by (job, member) (abs(raftkv_clock_offset_seconds)) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of member {{ $labels.member }} is wrong by {{ $value | humanizeDuration }}"
          description: "Set it right, with NTP. Above raft.clock_offset_ms_max, this member does not lead."

      - alert: RaftkvDiskFillingUp
        expr: raftkv_disk_free_bytes < 3 * raftkv_disk_reserve_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk left"

      - alert: RaftkvDiskFull
        expr: raftkv_disk_is_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because a disk is full"

      - alert: RaftkvMemoryFull
        expr: raftkv_memory_used_bytes > 0.95 * raftkv_memory_limit_bytes and raftkv_memory_limit_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has nearly reached its memory limit"

      - alert: RaftkvSnapshotFailed
        expr: raftkv_snapshot_failed == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, so its log grows"

      - alert: RaftkvSaveFailed
        expr: max by (job, group) (raftkv_problem{kind="save_failed"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member could not save its dump, so backup jobs get no current data"
          description: "raftkv status names the member and the cause. Remove the cause, and send SAVE."

      - alert: RaftkvBackupTooOld
        expr: min by (job, group) (raftkv_backup_safe_age_seconds) > 300
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: "The writes{{ with $labels.group }} to shard {{ . }}{{ end }} of the last {{ $value | humanizeDuration }} are in no backup"
          description: "See backup_problem in INFO persistence, and look at the disk of backup.directory."

      - alert: RaftkvCertificateEnds
        expr: raftkv_tls_certificate_days_left < 14
        labels: {severity: warning}
        annotations:
          summary: "A certificate in the chain of {{ $labels.instance }} ends soon, and then nobody can connect with TLS"

      - alert: RaftkvStateDiffers
        expr: raftkv_state_differs == 1
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.member }} has other data than the majority"
          description: "Start it with --rebuild yes --join HOST:PORT, and test its memory."

      - alert: RaftkvResultsDiffer
        expr: raftkv_results_differ == 1
        labels: {severity: critical}
        annotations:
          summary: "Your code has other results at {{ $labels.instance }} than at another member: run raftkv status"

      - alert: RaftkvInternalErrors
        expr: increase(raftkv_internal_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had unexpected exceptions: please report them, with the log"

      # The members evaluate the following conditions by the same rules as `raftkv status`, from 0.5.0 on.

      - alert: RaftkvOutOfMemory
        # Memory usage hovers around the limit.
        expr: max by (job, group) (max_over_time(raftkv_problem{kind="memory_full"}[1m]))
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} is out of memory: writes get -OOM"
          description: "Delete keys, raise the limit as raftkv status says, or move slots to another shard. raftkv top-keys lists big keys."

      - alert: RaftkvReplaying
        expr: max by (job, group) (raftkv_problem{kind="replaying"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} is replaying its log: commands wait or fail"
          description: "Wait, because a restart would begin the replay again."

      - alert: RaftkvCommitsStalled
        expr: max by (job, group) (raftkv_problem{kind="commits_stalled"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} commits nothing: writes wait or fail"
          description: "Check the disks and the load of its members."

      - alert: RaftkvDiskStalled
        expr: max by (job, group) (raftkv_problem{kind="disk_stalled"})
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a stalled disk"
          description: "raftkv status names the member. Check its volume, and stop no other member."

      - alert: RaftkvArchiveMissing
        expr: max by (job, group) (raftkv_problem{kind="archive_missing"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has no archive: its keys cannot be restored"
          description: "Restart its members one by one, with the backup.directory of the other shards."

      - alert: RaftkvArchiveFailing
        expr: max by (job, group) (raftkv_problem{kind="archive_failing"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} cannot write its archive"
          description: "raftkv status shows the error. Repair the storage at backup.directory."

      - alert: RaftkvSettingsDiffer
        expr: max by (job, group) (raftkv_problem{kind="settings_differ"})
        # A rolling restart changes a setting on one member at a time.
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has inconsistent settings"
          description: "raftkv status shows the values. Correct them, and restart those members one by one."

      - alert: RaftkvLinkBroken
        expr: max by (job, group) (raftkv_problem{kind="link_broken"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a broken link between running members"
          description: "raftkv status names them. Check the network, firewalls and certificates between their peer ports."

      - alert: RaftkvAclChangePending
        expr: max by (job, group) (raftkv_problem{kind="acl_behind"})
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has not confirmed the latest ACL change"
          description: "Restore its quorum and its links to shard 1."

      - alert: RaftkvMigrationFailed
        expr: max by (job, group) (raftkv_problem{kind="migration_failed"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A migration has failed, so the previous version keeps serving"
          description: "raftkv status shows the exception. Deploy a corrected migration or the previous code."

      - alert: RaftkvCodeDiffers
        expr: max by (job, group) (raftkv_problem{kind="code_differs"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} runs different code under one version"
          description: "raftkv status names the members. Deploy the same code on all of them."

      - alert: RaftkvTimerStuck
        expr: max by (job, group) (raftkv_problem{kind="timer_stuck"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a failing timer"
          description: "Find machine_raised in the leader's log, and correct the method that it names under a new version."

      - alert: RaftkvEffectStuck
        expr: max by (job, group) (raftkv_problem{kind="effect_stuck"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a durable effect that keeps failing"
          description: "Find effect_failed in the leader's log, and repair the effect or its receiver. raftkv outbox lists and discards pending effects."

      - alert: RaftkvEffectsPaused
        expr: max by (job, group) (raftkv_problem{kind="effects_paused"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member runs no side effects"
          description: "Unless this cluster is a copy, restart the members that raftkv status names without effects.paused."

      - alert: RaftkvOutboxFull
        expr: max by (job, group) (raftkv_problem{kind="outbox_full"})
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} refuses writes, because its outbox is full"
          description: "List the pending effects with raftkv outbox. Repair their receiver, discard some, or raise the limit that raftkv status names."

      - alert: RaftkvOutboxFillingUp
        expr: max by (job, group) (raftkv_problem{kind="outbox_filling"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a nearly full outbox"
          description: "List the pending effects with raftkv outbox. Repair their receiver, discard some, or raise the limit that raftkv status names."

      - alert: RaftkvPartialWrite
        expr: max by (job, group) (raftkv_problem{kind="partial_write"})
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has executed only a part of a script or transaction"
          description: "Find partial_write in the log, and check the data. CONFIG RESETSTAT on each member ends this alert."

      - alert: RaftkvIndexTooLarge
        expr: max by (job, group) (raftkv_problem{kind="index_too_large"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has an index that does not fit into maxmemory"
          description: "FT.INFO shows which one. Drop it, delete keys, or raise maxmemory."

      - alert: RaftkvMemoryExhausted
        expr: max by (job, group) (raftkv_problem{kind="memory_exhausted"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a member that may be killed for lack of memory"
          description: "raftkv status names it. Restart it with more memory, or delete keys."

      - alert: RaftkvMemoryOvercommitted
        expr: max by (job) (raftkv_problem{kind="memory_overcommitted"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The memory limits of the shards on one machine add up to more than it allows"
          description: "raftkv status prints the CONFIG SET that fits."

      - alert: RaftkvIndexBuilding
        expr: max by (job, group) (raftkv_problem{kind="index_building"})
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has been building indexes for 30 minutes"
          description: "raftkv status shows the progress. Do not restart other members meanwhile."

      - alert: RaftkvHistoryDiffers
        expr: max by (job, group) (raftkv_problem{kind="history_differs"})
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has members with different histories"
          description: "Each may have the only copy of acknowledged writes. Keep all data directories, and run raftkv status."

      - alert: RaftkvLogDamaged
        expr: max by (job, group) (raftkv_problem{kind="log_damaged"})
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a member with a damaged log"
          description: "It cannot restart until the log is repaired. raftkv status says what prevents the repair."

      - alert: RaftkvDiskDamaged
        expr: max by (job, group) (raftkv_problem{kind="disk_damaged"})
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a disk that has damaged files"
          description: "raftkv status names the member. Check or replace its disk."

      - alert: RaftkvArchiveGap
        expr: max by (job, group) (raftkv_problem{kind="archive_gap"})
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has a gap in its archive"
          description: "It resumes with a new backup. Times within the gap cannot be restored."

      - alert: RaftkvOverloaded
        expr: max by (job, group) (raftkv_problem{kind="overloaded"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} is overloaded, and its clients time out"
          description: "Reduce the load, check SLOWLOG, and bound the connection pools. To add throughput, move whole databases or prefixes to other shards, or shard single-key commands and use cluster clients. See docs/operations/sharding.md#use-all-cores."

      - alert: RaftkvHighCpu
        expr: rate(raftkv_cpu_seconds_total[2m]) > 0.7
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of a core"
          description: "A member executes commands on one core, so a peak may overload it. Check SLOWLOG, bound the connection pools, or add shards. See docs/operations/troubleshooting.md#overload."

      - alert: RaftkvFenced
        expr: max by (job, group) (raftkv_problem{kind="fenced"})
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has fenced members, which refuse all keys"
          description: "raftkv status gives the reason and the next step."

      - alert: RaftkvHandshakeRefused
        expr: max by (job, group) (raftkv_problem{kind="handshake_refused"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Members{{ with $labels.group }} of shard {{ . }}{{ end }} refuse a member's handshake, so commands fail there"
          description: "Its log has the reason. Compare the secrets, certificates and settings of both sides."

      - alert: RaftkvSingleVoter
        expr: max by (job, group) (raftkv_problem{kind="single_voter"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} has one voter, so it survives no failure"
          description: "Start the other members in cluster.join, or read their logs."

      - alert: RaftkvUnresolvedError
        expr: max by (job, group, kind) (raftkv_problem{kind=~"data_lost|settings_not_reloaded|certificate_refused"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member has logged {{ $labels.kind }}, and has not recovered"
          description: "raftkv status names the member, and its log has the reason."

      - alert: RaftkvMissedMove
        expr: max by (job, group) (raftkv_problem{kind="missed_move"})
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.group }}Shard {{ . }}{{ else }}The cluster{{ end }} was recovered to a state before a move"
          description: "raftkv status says which keys it has dropped or lacks."
