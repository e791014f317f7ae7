# Tests of alerts.yml: promtool test rules alerts.test.yml
#
# Each test lists all alerts that fire, so it also shows that the others are quiet.

rule_files: [alerts.yml]

tests:
  - name: a dead coordinator, gateway or server fires, and other jobs do not
    interval: 1m
    input_series:
      - { series: 'up{job="kvfs", instance="coord1"}', values: 1x10 }
      - { series: 'kvfs_data_safe{instance="coord1"}', values: 1x10 }
      - { series: 'up{job="kvfs", instance="edge1"}', values: 1x10 }
      - { series: 'kvfs_ready{instance="edge1"}', values: 1x10 }
      - { series: 'up{job="kvfs", instance="coord2"}', values: 1 0x9 }
      - { series: 'up{job="kvfs", instance="edge2"}', values: 1 0x9 }
      - { series: 'up{job="my-kvfs", instance="server"}', values: 1 0x9 }
      - { series: 'up{job="kvfs", instance="restarted"}', values: 1x6 0 0 1 1 }
      - { series: 'up{job="postgres", instance="db"}', values: 0x10 }
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="KvfsProcessDown", instance="coord2"}', value: 1 }
          - { labels: '{alertname="KvfsProcessDown", instance="edge2"}', value: 1 }
          - { labels: '{alertname="KvfsProcessDown", instance="server"}', value: 1 }

  - name: the last gateway dies, and then the coordinator
    interval: 1m
    input_series:
      - { series: 'kvfs_ready{instance="edge1"}', values: 1 stale }
      - { series: 'kvfs_data_safe{instance="coord1"}', values: 1x4 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="KvfsNoGateway"}', value: 1 }]
      - expr: *firing
        eval_time: 8m
        exp_samples: [{ labels: '{alertname="KvfsNoLeader"}', value: 1 }]

  - name: disks that are full or have failed fire, and unknown numbers do not
    interval: 1m
    input_series:
      - { series: 'kvfs_ready{instance="a"}', values: 1x15 }
      - { series: 'kvfs_data_safe{instance="a"}', values: 1x15 }
      - { series: 'kvfs_dn_free_bytes{instance="a"}', values: 3x15 }
      - { series: 'kvfs_dn_total_bytes{instance="a"}', values: 100x15 }
      - { series: 'kvfs_dn_reserve_bytes{instance="a"}', values: 2x15 }
      - { series: 'kvfs_dn_disk_failed{instance="b"}', values: 1x15 }
      - { series: 'kvfs_dn_poisoned{instance="c"}', values: 1x15 }
      - { series: 'kvfs_dn_free_bytes{instance="d"}', values: -1x15 }
      - { series: 'kvfs_dn_total_bytes{instance="d"}', values: -1x15 }
      - { series: 'kvfs_dn_reserve_bytes{instance="d"}', values: -1x15 }
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="KvfsDiskNearlyFull", instance="a"}', value: 1 }
          - { labels: '{alertname="KvfsDiskFull", instance="a"}', value: 1 }
          - { labels: '{alertname="KvfsDiskDead", instance="b"}', value: 1 }
          - { labels: '{alertname="KvfsDiskFailed", instance="c"}', value: 1 }

  - name: missing copies are quiet with one disk, and fire with two
    interval: 1m
    input_series:
      - { series: kvfs_ready, values: 1x80 }
      - { series: kvfs_data_safe, values: 0x80 }
      - { series: kvfs_data_disks_may_fail, values: 0x80 }
      - { series: kvfs_dns_runtime, values: 1x40 2x39 }
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples: []
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="KvfsDataCritical"}', value: 1 }
          - { labels: '{alertname="KvfsDataNotSafe"}', value: 1 }

  - name: a move is quiet until it waits, or its source lacks objects
    interval: 1m
    input_series:
      - { series: kvfs_ready, values: 1x90 }
      - { series: kvfs_data_safe, values: 0x90 }
      - { series: kvfs_data_moving, values: 1x80 0x9 }
      - { series: kvfs_move_lost_objects, values: 0x80 2x9 }
      - { series: 'kvfs_warnings{code="move-waits"}', values: 0x40 1x49 }
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []
      - expr: *firing
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="KvfsMoveNeedsAttention"}', value: 1 }
          - { labels: '{alertname="KvfsSourceLacksData"}', value: 1 }

  - name: a mirror that stays behind, and a full history
    interval: 1m
    input_series:
      - { series: kvfs_ready, values: 1x20 }
      - { series: kvfs_data_safe, values: 1x20 }
      - { series: 'kvfs_warnings{code="reader-behind"}', values: 1x20 }
      - { series: 'kvfs_warnings{code="history-full"}', values: 0x10 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="KvfsFeedReaderBehind"}', value: 1 }
          - { labels: '{alertname="KvfsHistoryFull"}', value: 1 }

  - name: Vault stays sealed
    interval: 1m
    input_series:
      - { series: kvfs_ready, values: 1x20 }
      - { series: kvfs_data_safe, values: 1x20 }
      - { series: 'kvfs_warnings{code="start-would-fail"}', values: 1x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="KvfsStartWouldFail"}', value: 1 }

  - name: a backup that stays behind, and a restore that is filled but not resumed
    interval: 1m
    input_series:
      - { series: kvfs_ready, values: 1x140 }
      - { series: kvfs_data_safe, values: 1x140 }
      - { series: 'kvfs_warnings{code="offsite-behind"}', values: 1x40 0x99 }
      - { series: 'kvfs_warnings{code="fill-needed"}', values: 1x70 0x69 }
      - { series: 'kvfs_warnings{code="rules-paused"}', values: 0x70 1x69 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="KvfsOffsiteBehind"}', value: 1 }
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="KvfsRestoreUnfinished"}', value: 1 }
      - expr: *firing
        eval_time: 135m
        exp_samples:
          - { labels: '{alertname="KvfsRestoreUnfinished"}', value: 1 }
