# Nodes, replicas and leaders.
#
# In all files of this folder an alert's expression is a vector, then one comparison with a number
# at its very end. test/dashboards takes the comparison away and expects that the vector has data on
# a live cluster: an alert on a metric that does not exist would never fire.
#
# The annotation "command" is what to type first.
groups:
  - name: quorate-cluster
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its shards continue with the remaining replicas. If another node fails too, some may lose their majority."
          command: quorate nodes

      - alert: QuorateNodeNotReady
        expr: min by (instance, check) (quorate_ready) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but is not ready: {{ $labels.check }}"
          description: "Load balancers that check /readyz send it no requests."
          command: quorate health --endpoint http://{{ $labels.instance }} -o table

      - alert: QuorateMetaWithoutLeader
        expr: sum(quorate_shard_leader{shard="1"}) == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "The meta shard has no leader"
          description: "Keys are still served, but nodes cannot join and nothing is repaired. Start nodes until a majority of the meta shard's voters is back."
          command: quorate nodes

      - alert: QuorateShardWithoutLeader
        expr: sum by (shard) (quorate_shard_leader{shard!~"1|other"}) == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} has no leader"
          description: "Its keys can only be read with consistency=stale. Start its nodes until a majority of its replicas is back."
          command: quorate shards

      # Those that the alert above cannot name, because they have no series of their own.
      - alert: QuorateMoreShardsWithoutLeader
        expr: >-
          max(quorate_placement_shards_without_leader)
          - (count(sum by (shard) (quorate_shard_leader{shard!~"1|other"}) == 0) or vector(0)) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards have no leader"
          description: "Their keys can only be read with consistency=stale. Start their nodes until a majority of their replicas is back."
          command: quorate shards

      # For the shards that share the label "other", the average counts.
      - alert: QuorateLeaderFlapping
        expr: >-
          (sum by (shard) (increase(quorate_shard_leaderships_total{shard!="other"}[15m]))
          or sum by (shard) (increase(quorate_shard_leaderships_total[15m])) / clamp_min(sum by (shard) (quorate_shard_leader), 1)) > 6
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} has changed its leader {{ $value | printf \"%.0f\" }} times in 15 minutes"
          description: "Each change delays requests. Look for slow disks, pauses of a process, and a network that loses packets."
          command: quorate shards

      - alert: QuorateShardUnderReplicated
        expr: max by (shard) (quorate_shard_voters) - count by (shard) (quorate_shard_applied_index) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas of shard {{ $labels.shard }} are missing"
          description: "The nodes that hold them are down or are not scraped."
          command: quorate shards

      - alert: QuorateReplicaLagging
        expr: >-
          (max by (shard) (quorate_shard_commit_index) - on (shard) group_right () quorate_shard_applied_index
          or quorate_shard_lag_entries{shard="other"} + 0) > 5000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The replica of shard {{ $labels.shard }} on {{ $labels.instance }} is {{ $value }} entries behind"
          description: "Until it has caught up, it does not protect new writes. If it stays behind, its disk or its link is too slow."
          command: quorate shards

      - alert: QuorateFollowerBehind
        expr: max without (shard) (quorate_shard_follower_lag_seconds) > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A follower of a shard that {{ $labels.instance }} leads is {{ $value | humanizeDuration }} behind"
          description: "If another replica fails, writes may wait until it has caught up. Its node is down, or its link or disk is too slow."
          command: quorate problems

      - alert: QuorateReplicaFailed
        expr: quorate_shard_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "The replica of shard {{ $labels.shard }} on {{ $labels.instance }} has stopped permanently"
          description: "Its storage failed or is damaged. See the node's log."
          command: quorate health --endpoint http://{{ $labels.instance }} --live

      - alert: QuorateNodeDead
        expr: max(quorate_cluster_nodes{state="not-alive"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes have not reported for ten minutes"
          description: "Their replicas are rebuilt on other nodes after the time set by dead_grace. If a node will not come back, run: quorate nodes remove NODE."
          command: quorate problems
