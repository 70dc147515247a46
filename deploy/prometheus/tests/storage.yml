# Every alert of rules/storage.yml: when it has to fire, for whom, and when it has not.
#
#   promtool test rules deploy/prometheus/tests/*.yml
rule_files:
  - ../rules/storage.yml
evaluation_interval: 10s

tests:
  # Two syncs in a hundred take a quarter of a second on one disk; on the other they never do.
  - name: QuorateSlowSyncs
    interval: 10s
    input_series:
      - {series: 'quorate_log_sync_seconds_bucket{instance="node1:7001", le="0.01"}', values: '0+100x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node1:7001", le="0.1"}', values: '0+100x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node1:7001", le="0.25"}', values: '0+100x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node1:7001", le="+Inf"}', values: '0+100x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node2:7001", le="0.01"}', values: '0+98x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node2:7001", le="0.1"}', values: '0+98x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node2:7001", le="0.25"}', values: '0+100x90'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="node2:7001", le="+Inf"}', values: '0+100x90'}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorateSlowSyncs
        exp_alerts: []
      - eval_time: 12m
        alertname: QuorateSlowSyncs
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001"}
            exp_annotations:
              summary: "One sync in a hundred on node2:7001 takes more than 175ms"
              description: "Every write waits for a sync on a majority of disks. A slow disk should not lead: drain the node, or replace the disk."
              command: "quorate nodes"

  # A stall is told at once and forgotten after ten minutes.
  - name: QuorateLogStalled
    interval: 10s
    input_series:
      - {series: 'quorate_shard_log_stalls_total{instance="node1:7001", shard="2"}', values: '0x150'}
      - {series: 'quorate_shard_log_stalls_total{instance="node2:7001", shard="2"}', values: '0x12 1x150'}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateLogStalled
        exp_alerts: []
      - eval_time: 3m
        alertname: QuorateLogStalled
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "node2:7001"}
            exp_annotations:
              summary: "Writes to the Raft log on node2:7001 hang"
              description: "They missed their deadline, and the replicas have given up leadership. Check the disk and the kernel's log."
              command: "quorate health --endpoint http://node2:7001 -o table"
      - eval_time: 14m
        alertname: QuorateLogStalled
        exp_alerts: []

  # One disk is half empty, the other loses its last tenth.
  - name: QuorateDiskFilling
    interval: 10s
    input_series:
      - {series: 'quorate_disk_free_bytes{instance="node1:7001"}', values: '50x80'}
      - {series: 'quorate_disk_size_bytes{instance="node1:7001"}', values: '100x80'}
      - {series: 'quorate_disk_free_bytes{instance="node2:7001"}', values: '10x11 8x80'}
      - {series: 'quorate_disk_size_bytes{instance="node2:7001"}', values: '100x80'}
    alert_rule_test:
      - eval_time: 6m
        alertname: QuorateDiskFilling
        exp_alerts: []
      - eval_time: 8m
        alertname: QuorateDiskFilling
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001"}
            exp_annotations:
              summary: "8% of the disk of node2:7001 is free"
              description: "A node whose disk is full refuses writes. Use a larger disk, or delete data and wait until its old versions expire."
              command: "quorate nodes"

  # One keyspace is half full, the other passes nine tenths of its quota.
  - name: QuorateKeyspaceNearQuota
    interval: 10s
    input_series:
      - {series: 'quorate_keyspace_bytes{instance="node1:7001",keyspace="apps"}', values: '50x30'}
      - {series: 'quorate_keyspace_quota_bytes{instance="node1:7001",keyspace="apps"}', values: '100x30'}
      - {series: 'quorate_keyspace_bytes{instance="node2:7001",keyspace="k8s"}', values: '90x11 95x20'}
      - {series: 'quorate_keyspace_quota_bytes{instance="node2:7001",keyspace="k8s"}', values: '100x30'}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateKeyspaceNearQuota
        exp_alerts: []
      - eval_time: 4m
        alertname: QuorateKeyspaceNearQuota
        exp_alerts:
          - exp_labels: {severity: "warning", keyspace: "k8s"}
            exp_annotations:
              summary: "Keyspace k8s uses 95% of its quota"
              description: "At the quota, writes that add data are refused. Delete keys, or raise the quota."
              command: "quorate keyspaces"

  # One node refuses writes from the second minute on.
  - name: QuorateDiskFull
    interval: 10s
    input_series:
      - {series: 'quorate_disk_full{instance="node1:7001"}', values: '0x30'}
      - {series: 'quorate_disk_full{instance="node2:7001"}', values: '0x11 1x20'}
    alert_rule_test:
      - eval_time: 1m
        alertname: QuorateDiskFull
        exp_alerts: []
      - eval_time: 3m
        alertname: QuorateDiskFull
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "node2:7001"}
            exp_annotations:
              summary: "node2:7001 refuses writes that add data"
              description: "Its disk is full. Delete keys and wait for the history to end, add a node, or enlarge the disk."
              command: "quorate nodes --disks"

  # A flush that fails is told at once.
  - name: QuorateStoreErrors
    interval: 10s
    input_series:
      - {series: 'quorate_store_background_errors_total{instance="node1:7001"}', values: '0x60'}
      - {series: 'quorate_store_background_errors_total{instance="node2:7001"}', values: '0x12 3x60'}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateStoreErrors
        exp_alerts: []
      - eval_time: 3m
        alertname: QuorateStoreErrors
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "node2:7001"}
            exp_annotations:
              summary: "The store of node2:7001 cannot write its files"
              description: "Flushes or compactions fail and are retried. See the node's log; usually the disk is full or broken."
              command: "quorate nodes"
