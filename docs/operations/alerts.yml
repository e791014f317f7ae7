# Alerting rules for Prometheus. Add this file to `rule_files`, and scrape /metrics of all processes.
#
# All coordinators have the metrics of the data, but only the leader's are up to date. So these rules
# use the largest value of all coordinators. If one Prometheus watches several stores, add a label to
# each, and `by (label)` to each `max`.
#
# The name of the scrape job must contain `kvfs`, or KvfsProcessDown does not fire.
#
# `runbook_url` is a path in the repository.

groups:
  - name: kvfs-data
    rules:
      - alert: KvfsDataUnreadable
        expr: max(kvfs_repair_units{rank="unreadable"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} chunks cannot be read"
          description: All copies, or too many shards, are gone. `kvfs status` lists the objects.
          runbook_url: docs/operations/recover/read-the-status.md#objects-cannot-be-read

      # This alert and the next are quiet for a server with one disk, which has one copy of everything.
      # A store whose nodes share one disk always fulfils the second condition. Remove it there.
      - alert: KvfsDataCritical
        expr: (max(kvfs_repair_units{rank="critical"}) > 0 or max(kvfs_data_disks_may_fail) == 0) unless max(kvfs_dns_runtime) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The next disk failure can destroy data
          description: Some chunks have one copy left, or as many shards as a read needs.
          runbook_url: docs/operations/recover/read-the-status.md#the-next-disk-failure-can-destroy-data

      # A move from another store takes hours, and has the two alerts that follow.
      - alert: KvfsDataNotSafe
        expr: max(kvfs_data_safe) == 0 unless max(kvfs_dns_runtime) == 1 unless max(kvfs_data_moving) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The data has not been safe for 30 minutes
          description: Copies are missing, or nodes do not respond. `kvfs status` shows the reasons.
          runbook_url: docs/operations/recover/read-the-status.md#the-status-is-not-safe

      - alert: KvfsSourceLacksData
        expr: max(kvfs_move_lost_objects) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The source of a move lacks {{ $value }} objects that kvfs has not fetched"
          description: Clients cannot read them. `kvfs status` names the next step.
          runbook_url: docs/operations/recover/warnings.md#source-lacks-data

      - alert: KvfsMoveNeedsAttention
        expr: max by (code) (kvfs_warnings{code=~"move-waits|source-expires|freeing-stopped|move-incomplete"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A move from another store has the warning {{ $labels.code }}"
          description: Keep the other store running. `kvfs status` names the next step.
          runbook_url: "docs/operations/recover/warnings.md#{{ $labels.code }}"

      - alert: KvfsAuditsOverdue
        expr: max(kvfs_audit_age_seconds) > 7200
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A node was last compared with the metadata {{ $value | humanizeDuration }} ago"
          description: Files that have disappeared since then are not known.
          runbook_url: docs/operations/recover/read-the-status.md#audits-are-overdue

      - alert: KvfsRepairStuck
        expr: max(kvfs_repair_bytes) > 0 and max(kvfs_repair_bytes_per_second) == 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Nothing was copied for 30 minutes, and {{ $value | humanize1024 }}B are left"
          description: Repairs are paused, or no node can take the copies.
          runbook_url: docs/operations/recover/read-the-status.md#repairs-do-not-progress

      - alert: KvfsWorkWaits
        expr: max(kvfs_warnings{code=~"drain-waits|repair-waits"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A drain or a repair cannot go on
          description: No node can take the copies, or moves are stopped. `kvfs status` shows why.
          runbook_url: docs/operations/recover/warnings.md#repair-waits

      # Garbage is kept for an hour by default (KVFS_GC_DELAY, COORD_GC_DELAY).
      - alert: KvfsDeletesStuck
        expr: >-
          max(min_over_time(kvfs_garbage_chunks[3h])) > 0
          and max(changes(kvfs_gc_deleted_copies[3h])) == 0
          and max(kvfs_garbage_chunks offset 3h) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The space of removed objects does not come back
          description: Deletes are on hold, or garbage collection fails. `kvfs status` shows the reason.
          runbook_url: docs/operations/recover/errors-by-message.md#space-does-not-come-back

  - name: kvfs-processes
    rules:
      # A dead process has no metrics. Prometheus sets `up` to 0 when a scrape fails.
      - alert: KvfsProcessDown
        expr: up{job=~".*kvfs.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus"
          description: The server, gateway, coordinator or data node is down, or it refuses the metrics token.
          runbook_url: docs/operations/recover/disk-or-server-has-failed.md#a-process-is-down

      # If the coordinators are down too, KvfsNoLeader fires instead.
      - alert: KvfsNoGateway
        expr: absent(kvfs_ready) and on () count(kvfs_data_safe)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No gateway responds
          description: Objects can be neither read nor written until a gateway runs.
          runbook_url: docs/operations/recover/disk-or-server-has-failed.md#a-process-is-down

  # `kvfs server` and `kvfs up` report the space of their disk with the fewest free bytes.
  - name: kvfs-nodes
    rules:
      - alert: KvfsNodeDown
        expr: max(kvfs_dns_runtime - kvfs_dns_healthy) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} data nodes do not respond, or are not healthy"
          description: After 15 minutes, their copies are created again on other nodes.
          runbook_url: docs/operations/recover/disk-or-server-has-failed.md#server-does-not-respond

      - alert: KvfsDiskNearlyFull
        expr: kvfs_dn_free_bytes / kvfs_dn_total_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: Add nodes or remove objects before it is full.
          runbook_url: docs/operations/recover/errors-by-message.md#the-disk-is-full-507

      - alert: KvfsDiskFull
        expr: >-
          (kvfs_dn_free_bytes < 2 * kvfs_dn_reserve_bytes and kvfs_dn_free_bytes >= 0)
          or (kvfs_dn_free_inodes < 2 * kvfs_dn_reserve_inodes and kvfs_dn_free_inodes >= 0)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} will soon refuse chunks"
          description: Less than twice its reserve is free, in bytes or inodes.
          runbook_url: docs/operations/recover/errors-by-message.md#the-disk-is-full-507

      - alert: KvfsDiskDead
        expr: kvfs_dn_disk_failed == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has failed"
          description: Reads or writes of its device fail. The node counts as down.
          runbook_url: docs/operations/recover/disk-or-server-has-failed.md#disk-has-failed

      - alert: KvfsDiskFailed
        expr: kvfs_dn_poisoned == 1
        labels:
          severity: critical
        annotations:
          summary: "A sync failed on the disk of {{ $labels.instance }}"
          description: The node only serves reads until its disk was checked.
          runbook_url: docs/operations/recover/errors-by-message.md#a-write-failed-here-before-poisoned

  - name: kvfs-metadata
    rules:
      - alert: KvfsNoLeader
        expr: max(kvfs_data_safe) < 0 or absent(kvfs_data_safe)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No coordinator leads
          description: Objects can be neither read nor written until a majority of the coordinators runs.
          runbook_url: docs/operations/recover/disk-or-server-has-failed.md#unavailable

      - alert: KvfsGatewayNotReady
        expr: kvfs_ready == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} accepts no writes"
          description: It has no lease from a coordinator, or too few data nodes answer.
          runbook_url: docs/operations/recover/errors-by-message.md#not-available-503-502

      - alert: KvfsCoordinatorDiskHangs
        expr: kvfs_coord_disk_hangs == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of coordinator {{ $labels.instance }} does not respond"
          description: Another coordinator leads, if there is one.
          runbook_url: docs/operations/reference/consistency.md#a-hanging-disk

      - alert: KvfsCoordinatorDown
        expr: max(kvfs_warnings{code="coordinator-down"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A coordinator does not respond
          description: With one more, the store may stop. `kvfs status` names it.
          runbook_url: docs/operations/recover/warnings.md#coordinator-down

      - alert: KvfsServerNeedsAttention
        expr: max by (code) (kvfs_warnings{code=~"server-down|server-unready|disk-failed|disk-unused|clock-skew|scheme-misfit|poor-spread|changes-lost|master-key-differs|server-conflict"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The status has the warning {{ $labels.code }}"
          description: "`kvfs status` names the server, and the next step."
          runbook_url: "docs/operations/recover/warnings.md#{{ $labels.code }}"

      - alert: KvfsStartWouldFail
        expr: max(kvfs_warnings{code="start-would-fail"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A server could not start again, now or soon
          description: A key, a secret or a certificate would fail. `kvfs status` names it.
          runbook_url: docs/operations/recover/warnings.md#start-would-fail

      - alert: KvfsCoordinatorFull
        expr: max(kvfs_warnings{code="coordinator-full"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of a coordinator is nearly full
          description: If it leads, puts are refused. `kvfs status` names it.
          runbook_url: docs/operations/recover/warnings.md#coordinator-full

      - alert: KvfsCoordinatorsDiffer
        expr: max(kvfs_warnings{code="coordinator-differs"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Coordinators have different metadata
          description: No majority agrees, so it is unknown which of them is right.
          runbook_url: docs/operations/recover/warnings.md#coordinator-differs

      - alert: KvfsTailLapsed
        expr: max(kvfs_warnings{code="tail-lapsed"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The newest changes of the metadata are on only one disk or server
          description: Its loss would lose acknowledged writes. `kvfs status` shows the cause.
          runbook_url: docs/operations/recover/warnings.md#tail-lapsed

      - alert: KvfsOffsiteBehind
        expr: max(kvfs_warnings{code="offsite-behind"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A backup at another site fails, or its newest point or check is overdue
          description: The loss of this site would lose all changes since that point. `kvfs status` shows the cause.
          runbook_url: docs/operations/recover/warnings.md#offsite-behind

      - alert: KvfsRestoreUnfinished
        expr: max by (code) (kvfs_warnings{code=~"fill-needed|rules-paused"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A restore from another site is not finished
          description: Notifications and lifecycle rules are paused. `kvfs status` names the next step.
          runbook_url: "docs/operations/recover/warnings.md#{{ $labels.code }}"

      - alert: KvfsBackupFails
        expr: max(kvfs_warnings{code="backup-fails"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Backups of the metadata fail
          description: A restore would lose all changes since the last one. `kvfs status` shows the error.
          runbook_url: docs/operations/recover/warnings.md#backup-fails

      - alert: KvfsBackupIsOld
        expr: min(kvfs_node_backup_age_seconds >= 0) > 7200
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The newest backup of the metadata on the data nodes is more than two hours old
          description: A restore would lose all later changes, and garbage is not deleted.
          runbook_url: docs/operations/recover/warnings.md#backup-fails

      - alert: KvfsRestoreIsUnproven
        expr: max(kvfs_warnings{code="restore-fails"}) > 0 or max(kvfs_restore_rehearsal_age_seconds) > 172800
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: The rehearsal of a restore from the disks fails, or has not worked for two days
          description: The loss of the data directories could lose the store. `kvfs status` shows the cause.
          runbook_url: docs/operations/recover/warnings.md#restore-fails

      - alert: KvfsCoordinatorRolledBack
        expr: max(kvfs_coord_rolled_back) > 0
        labels:
          severity: critical
        annotations:
          summary: A coordinator has lost changes that it acknowledged
          description: It was probably restored from an old copy, and must be replaced.
          runbook_url: docs/appendix/separate-coordinators.md#one-was-restored-from-an-old-copy

      - alert: KvfsFeedReaderBehind
        expr: max(kvfs_warnings{code="reader-behind"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A replication rule, a mirror or a webhook is behind, or has left out changes
          description: The copy is out of date, or events wait. `kvfs status` shows which, and why.
          runbook_url: docs/operations/recover/warnings.md#reader-behind

      - alert: KvfsHistoryFull
        expr: max(kvfs_warnings{code="history-full"}) > 0
        labels:
          severity: warning
        annotations:
          summary: The history of a bucket is near its limit
          description: At the limit, it loses its oldest changes, or the bucket refuses writes.
          runbook_url: docs/operations/recover/warnings.md#history-full
