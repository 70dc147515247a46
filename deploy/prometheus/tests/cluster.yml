# Every alert of rules/cluster.yml: when it has to fire, for whom, and when it has not.
#
#   promtool test rules deploy/prometheus/tests/*.yml
rule_files:
  - ../rules/cluster.yml
evaluation_interval: 10s

tests:
  # A node is scraped, then it is not. The first failure could be a hiccup.
  - name: QuorateNodeDown
    interval: 10s
    input_series:
      - {series: 'up{job="quorate", instance="node1:7001"}', values: '1x40'}
      - {series: 'up{job="quorate", instance="node2:7001"}', values: '1x9 0x30'}
    alert_rule_test:
      - eval_time: 1m40s
        alertname: QuorateNodeDown
        exp_alerts: []
      - eval_time: 2m30s
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001", job: "quorate"}
            exp_annotations:
              summary: "node2:7001 does not answer"
              description: "Its shards continue with the remaining replicas. If another node fails too, some may lose their majority."
              command: "quorate nodes"

  # One check of one node fails. A restart takes less than two minutes.
  - name: QuorateNodeNotReady
    interval: 10s
    input_series:
      - {series: 'quorate_ready{instance="node1:7001", check="meta"}', values: '1x60'}
      - {series: 'quorate_ready{instance="node2:7001", check="meta"}', values: '1x60'}
      - {series: 'quorate_ready{instance="node2:7001", check="caught-up"}', values: '1x5 0x60'}
    alert_rule_test:
      - eval_time: 2m30s
        alertname: QuorateNodeNotReady
        exp_alerts: []
      - eval_time: 4m
        alertname: QuorateNodeNotReady
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001", check: "caught-up"}
            exp_annotations:
              summary: "node2:7001 runs but is not ready: caught-up"
              description: "Load balancers that check /readyz send it no requests."
              command: "quorate health --endpoint http://node2:7001 -o table"

  # The leader moves, which is nothing; then nobody leads.
  - name: QuorateMetaWithoutLeader
    interval: 10s
    input_series:
      - {series: 'quorate_shard_leader{instance="node1:7001", shard="1"}', values: '1x9 0x40'}
      - {series: 'quorate_shard_leader{instance="node2:7001", shard="1"}', values: '0x10 1x10 0x30'}
      - {series: 'quorate_shard_leader{instance="node3:7001", shard="2"}', values: '0x50'}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuorateMetaWithoutLeader
        exp_alerts: []
      - eval_time: 3m50s
        alertname: QuorateMetaWithoutLeader
        exp_alerts: []
      - eval_time: 4m20s
        alertname: QuorateMetaWithoutLeader
        exp_alerts:
          - exp_labels: {severity: "critical"}
            exp_annotations:
              summary: "The meta shard has no leader"
              description: "Keys are still served, but nodes cannot join and nothing is repaired. Start nodes until a majority of the meta shard's voters is back."
              command: "quorate nodes"

  # Shard 2 moves to the other node, shard 3 goes with the node that led it, which is not scraped any more. The meta shard has an alert of its own.
  - name: QuorateShardWithoutLeader
    interval: 10s
    input_series:
      - {series: 'quorate_shard_leader{instance="node1:7001", shard="2"}', values: '1x9 0x40'}
      - {series: 'quorate_shard_leader{instance="node2:7001", shard="2"}', values: '0x9 1x40'}
      - {series: 'quorate_shard_leader{instance="node1:7001", shard="3"}', values: '1x20 stale'}
      - {series: 'quorate_shard_leader{instance="node2:7001", shard="3"}', values: '0x60'}
      - {series: 'quorate_shard_leader{instance="node2:7001", shard="1"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 3m40s
        alertname: QuorateShardWithoutLeader
        exp_alerts: []
      - eval_time: 4m20s
        alertname: QuorateShardWithoutLeader
        exp_alerts:
          - exp_labels: {severity: "critical", shard: "3"}
            exp_annotations:
              summary: "Shard 3 has no leader"
              description: "Its keys can only be read with consistency=stale. Start its nodes until a majority of its replicas is back."
              command: "quorate shards"

  # Shard 3 has an alert of its own. Later, two shards without their own series lose their leaders, too.
  - name: QuorateMoreShardsWithoutLeader
    interval: 10s
    input_series:
      - {series: 'quorate_shard_leader{instance="node1:7001", shard="3"}', values: '0x60'}
      - {series: 'quorate_placement_shards_without_leader{instance="node1:7001"}', values: '1x20 3x40'}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuorateMoreShardsWithoutLeader
        exp_alerts: []
      - eval_time: 5m
        alertname: QuorateMoreShardsWithoutLeader
        exp_alerts:
          - exp_labels: {severity: "critical"}
            exp_annotations:
              summary: "2 shards have no leader"
              description: "Their keys can only be read with consistency=stale. Start their nodes until a majority of their replicas is back."
              command: "quorate shards"

  # One failover of a thousand shards is no flapping.
  - name: QuorateLeaderFlapping of other shards
    interval: 10s
    input_series:
      - {series: 'quorate_shard_leaderships_total{instance="node1:7001", shard="other"}', values: '0x30 1000x60'}
      - {series: 'quorate_shard_leader{instance="node1:7001", shard="other"}', values: '1000x90'}
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateLeaderFlapping
        exp_alerts: []

  # Two changes in a row are a failover and the way back; one a minute is too much.
  - name: QuorateLeaderFlapping
    interval: 10s
    input_series:
      - {series: 'quorate_shard_leaderships_total{instance="node1:7001", shard="2"}', values: '1x30 2x60'}
      - {series: 'quorate_shard_leaderships_total{instance="node2:7001", shard="2"}', values: '1x40 2x60'}
      - {series: 'quorate_shard_leaderships_total{instance="node1:7001", shard="3"}', values: '1x30 1+0x5 2x5 3x5 4x5 5x5 6x60'}
      - {series: 'quorate_shard_leaderships_total{instance="node2:7001", shard="3"}', values: '1x30 1+0x6 2x5 3x5 4x5 5x60'}
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateLeaderFlapping
        exp_alerts: []
      - eval_time: 15m
        alertname: QuorateLeaderFlapping
        exp_alerts:
          - exp_labels: {severity: "warning", shard: "3"}
            exp_annotations:
              summary: "Shard 3 has changed its leader 9 times in 15 minutes"
              description: "Each change delays requests. Look for slow disks, pauses of a process, and a network that loses packets."
              command: "quorate shards"

  # A node stops; the two shards on it miss a replica each, the third shard does not.
  - name: QuorateShardUnderReplicated
    interval: 10s
    input_series:
      - {series: 'quorate_shard_voters{instance="node1:7001", shard="2"}', values: '3x60'}
      - {series: 'quorate_shard_applied_index{instance="node1:7001", shard="2"}', values: '7x60'}
      - {series: 'quorate_shard_voters{instance="node2:7001", shard="2"}', values: '3x60'}
      - {series: 'quorate_shard_applied_index{instance="node2:7001", shard="2"}', values: '7x60'}
      - {series: 'quorate_shard_voters{instance="node3:7001", shard="2"}', values: '3x60'}
      - {series: 'quorate_shard_applied_index{instance="node3:7001", shard="2"}', values: '7x11 stale'}
      - {series: 'quorate_shard_voters{instance="node1:7001", shard="3"}', values: '3x60'}
      - {series: 'quorate_shard_applied_index{instance="node1:7001", shard="3"}', values: '9x60'}
      - {series: 'quorate_shard_voters{instance="node2:7001", shard="3"}', values: '3x60'}
      - {series: 'quorate_shard_applied_index{instance="node2:7001", shard="3"}', values: '9x60'}
      - {series: 'quorate_shard_voters{instance="node3:7001", shard="3"}', values: '3x60'}
      - {series: 'quorate_shard_applied_index{instance="node3:7001", shard="3"}', values: '9x60'}
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateShardUnderReplicated
        exp_alerts: []
      - eval_time: 8m
        alertname: QuorateShardUnderReplicated
        exp_alerts:
          - exp_labels: {severity: "warning", shard: "2"}
            exp_annotations:
              summary: "1 replicas of shard 2 are missing"
              description: "The nodes that hold them are down or are not scraped."
              command: "quorate shards"

  # A replica that is fed again catches up; one that is not stays behind.
  - name: QuorateReplicaLagging
    interval: 10s
    input_series:
      - {series: 'quorate_shard_commit_index{instance="node1:7001", shard="2"}', values: '0+1000x60'}
      - {series: 'quorate_shard_commit_index{instance="node2:7001", shard="2"}', values: '0+1000x4 4000x60'}
      - {series: 'quorate_shard_applied_index{instance="node1:7001", shard="2"}', values: '0+1000x60'}
      - {series: 'quorate_shard_applied_index{instance="node2:7001", shard="2"}', values: '0+1000x4 4000x60'}
      - {series: 'quorate_shard_applied_index{instance="node3:7001", shard="2"}', values: '0+0x10 10000+1000x50'}
    alert_rule_test:
      - eval_time: 1m30s
        alertname: QuorateReplicaLagging
        exp_alerts: []
      - eval_time: 5m
        alertname: QuorateReplicaLagging
        exp_alerts:
          - exp_labels: {severity: "warning", shard: "2", instance: "node2:7001"}
            exp_annotations:
              summary: "The replica of shard 2 on node2:7001 is 26000 entries behind"
              description: "Until it has caught up, it does not protect new writes. If it stays behind, its disk or its link is too slow."
              command: "quorate shards"

  # A follower of node1 stays behind. One of node2 is only distant, and one of node3 catches up.
  - name: QuorateFollowerBehind
    interval: 10s
    input_series:
      - {series: 'quorate_shard_follower_lag_seconds{instance="node1:7001", shard="2"}', values: '40x60'}
      - {series: 'quorate_shard_follower_lag_seconds{instance="node1:7001", shard="other"}', values: '9x60'}
      - {series: 'quorate_shard_follower_lag_seconds{instance="node2:7001", shard="3"}', values: '0.5x60'}
      - {series: 'quorate_shard_follower_lag_seconds{instance="node3:7001", shard="4"}', values: '30x6 0x54'}
    alert_rule_test:
      - eval_time: 1m
        alertname: QuorateFollowerBehind
        exp_alerts: []
      - eval_time: 5m
        alertname: QuorateFollowerBehind
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node1:7001"}
            exp_annotations:
              summary: "A follower of a shard that node1:7001 leads is 40s behind"
              description: "If another replica fails, writes may wait until it has caught up. Its node is down, or its link or disk is too slow."
              command: "quorate problems"

  # One replica fails; that is bad enough at once.
  - name: QuorateReplicaFailed
    interval: 10s
    input_series:
      - {series: 'quorate_shard_failed{instance="node1:7001", shard="2"}', values: '0x60'}
      - {series: 'quorate_shard_failed{instance="node2:7001", shard="2"}', values: '0x12 1x60'}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateReplicaFailed
        exp_alerts: []
      - eval_time: 2m10s
        alertname: QuorateReplicaFailed
        exp_alerts:
          - exp_labels: {severity: "critical", shard: "2", instance: "node2:7001"}
            exp_annotations:
              summary: "The replica of shard 2 on node2:7001 has stopped permanently"
              description: "Its storage failed or is damaged. See the node's log."
              command: "quorate health --endpoint http://node2:7001 --live"

  # A node restarts, which takes two minutes; later another one does not come back. All nodes tell, one of them late.
  - name: QuorateNodeDead
    interval: 10s
    input_series:
      - {series: 'quorate_cluster_nodes{instance="node1:7001", state="not-alive"}', values: '0x5 1x12 0x20 1x100'}
      - {series: 'quorate_cluster_nodes{instance="node2:7001", state="not-alive"}', values: '0x8 1x12 0x20 1x100'}
      - {series: 'quorate_cluster_nodes{instance="node1:7001", state="alive"}', values: '3x150'}
    alert_rule_test:
      - eval_time: 12m
        alertname: QuorateNodeDead
        exp_alerts: []
      - eval_time: 18m
        alertname: QuorateNodeDead
        exp_alerts:
          - exp_labels: {severity: "warning"}
            exp_annotations:
              summary: "1 nodes have not reported for ten minutes"
              description: "Their replicas are rebuilt on other nodes after the time set by dead_grace. If a node will not come back, run: quorate nodes remove NODE."
              command: "quorate problems"
