# Disks. See cluster.yml for the form of the expressions.
groups:
  - name: quorate-storage
    rules:
      - alert: QuorateSlowSyncs
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quorate_log_sync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One sync in a hundred on {{ $labels.instance }} takes more than {{ $value | humanizeDuration }}"
          description: "Every write waits for a sync on a majority of disks. A slow disk should not lead: drain the node, or replace the disk."
          command: quorate nodes

      - alert: QuorateLogStalled
        expr: sum by (instance) (increase(quorate_shard_log_stalls_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Writes to the Raft log on {{ $labels.instance }} hang"
          description: "They missed their deadline, and the replicas have given up leadership. Check the disk and the kernel's log."
          command: quorate health --endpoint http://{{ $labels.instance }} -o table

      - alert: QuorateDiskFilling
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: "A node whose disk is full refuses writes. Use a larger disk, or delete data and wait until its old versions expire."
          command: quorate nodes

      - alert: QuorateDiskFull
        expr: quorate_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes that add data"
          description: "Its disk is full. Delete keys and wait for the history to end, add a node, or enlarge the disk."
          command: quorate nodes --disks

      - alert: QuorateKeyspaceNearQuota
        expr: max by (keyspace) (quorate_keyspace_bytes / quorate_keyspace_quota_bytes) > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} uses {{ $value | humanizePercentage }} of its quota"
          description: "At the quota, writes that add data are refused. Delete keys, or raise the quota."
          command: quorate keyspaces

      - alert: QuorateStoreErrors
        expr: increase(quorate_store_background_errors_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The store of {{ $labels.instance }} cannot write its files"
          description: "Flushes or compactions fail and are retried. See the node's log; usually the disk is full or broken."
          command: quorate nodes
