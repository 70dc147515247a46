# The control plane's work: copies, leaders, moves, splits, merges. See cluster.yml for the form of the
# expressions. Metrics with "placement" in their names come from the node that leads the meta shard.
groups:
  - name: quorate-placement
    rules:
      - alert: QuorateCopiesMissing
        expr: max(quorate_placement_shards_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards have had fewer living copies than they should for ten minutes"
          description: "Copies are rebuilt after the time set by dead_grace, if there are enough nodes, zones and disk space. The list of problems names obstacles."
          command: quorate problems

      - alert: QuorateCriticalProblem
        expr: max(quorate_placement_problems{severity="critical"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} critical problems"
          description: "Requests fail, or data may be lost. The list of problems says how to fix them."
          command: quorate problems

      - alert: QuorateChangeStuck
        expr: max(quorate_placement_oldest_change_seconds) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A move, split or merge has been running for {{ $value | humanizeDuration }}"
          description: "No other change of that shard can start before it ends. Look for a node that is down or slow, and for a snapshot_rate that is too low."
          command: quorate shards

      - alert: QuorateOperationStuck
        expr: max(quorate_placement_oldest_operation_seconds) > 7200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An operation has been running for {{ $value | humanizeDuration }}"
          description: "The list of operations shows what it is waiting for. It can be cancelled."
          command: quorate operations

      - alert: QuorateStepsFailing
        expr: sum by (kind) (increase(quorate_placement_steps_total{result="failed", kind!="promote-replica"}[15m])) > 20
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The step {{ $labels.kind }} has failed {{ $value | printf \"%.0f\" }} times in 15 minutes"
          description: "Moves, splits or merges make no progress. See the log of the node that leads the meta shard."
          command: quorate events

      - alert: QuorateShardFrozen
        expr: min by (shard) (quorate_shard_frozen) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} has been frozen for a minute"
          description: "It is being merged and serves no requests meanwhile. A merge without progress is abandoned: look for a node that is down or slow."
          command: quorate shards

      - alert: QuorateShardTooLarge
        expr: max by (shard) (quorate_shard_bytes{shard!~"1|other"}) / on () group_left () max(quorate_placement_split_bytes > 0) > 2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} is {{ $value | printf \"%.1f\" }} times as large as a shard that splits"
          description: "Either one key holds most of its data and cannot be split, or its splits keep failing. Large shards take long to move."
          command: quorate problems
