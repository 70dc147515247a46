# Every alert of rules/service.yml: when it has to fire, for whom, and when it has not.
#
#   promtool test rules deploy/prometheus/tests/*.yml
rule_files:
  - ../rules/service.yml
evaluation_interval: 10s

tests:
  # One request in twenty fails at one node, one in a thousand at the other. Probes that say "not ready" do not count.
  - name: QuorateHTTPErrors
    interval: 10s
    input_series:
      - {series: 'quorate_http_request_seconds_count{instance="node1:7001", route="/v1/kv/{key}", method="PUT", class="2xx"}', values: '0+1000x60'}
      - {series: 'quorate_http_request_seconds_count{instance="node1:7001", route="/v1/kv/{key}", method="PUT", class="5xx"}', values: '0+1x60'}
      - {series: 'quorate_http_request_seconds_count{instance="node1:7001", route="/readyz", method="PUT", class="5xx"}', values: '0+900x60'}
      - {series: 'quorate_http_request_seconds_count{instance="node2:7001", route="/v1/kv/{key}", method="PUT", class="2xx"}', values: '0+95x60'}
      - {series: 'quorate_http_request_seconds_count{instance="node2:7001", route="/v1/kv/{key}", method="PUT", class="5xx"}', values: '0+0x6 5+5x50'}
    alert_rule_test:
      - eval_time: 2m30s
        alertname: QuorateHTTPErrors
        exp_alerts: []
      - eval_time: 8m
        alertname: QuorateHTTPErrors
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "node2:7001"}
            exp_annotations:
              summary: "5% of the requests at node2:7001 fail"
              description: "quorate_http_problems_total has their codes. `unavailable` and `timeout` mean that a shard has no majority or is too slow."
              command: "quorate shards --endpoint http://node2:7001"

  # Reads do not count, and writes that were refused are known not to be applied.
  - name: QuorateOutcomeUnknown
    interval: 10s
    input_series:
      - {series: 'quorate_operations_total{instance="node1:7001", op="put", result="applied"}', values: '0+90x80'}
      - {series: 'quorate_operations_total{instance="node1:7001", op="put", result="not-applied"}', values: '0+8x80'}
      - {series: 'quorate_operations_total{instance="node1:7001", op="put", result="unknown"}', values: '0x29 0+2x80'}
      - {series: 'quorate_operations_total{instance="node1:7001", op="get", result="failed"}', values: '0+900x80'}
    alert_rule_test:
      - eval_time: 5m40s
        alertname: QuorateOutcomeUnknown
        exp_alerts: []
      - eval_time: 12m
        alertname: QuorateOutcomeUnknown
        exp_alerts:
          - exp_labels: {severity: "warning"}
            exp_annotations:
              summary: "2% of writes have an unknown outcome"
              description: "Their deadlines passed while they were in progress. Clients can retry them safely only with the same Idempotency-Key."
              command: "quorate shards"

  # Puts take up to a tenth of a second at one node and two seconds at the other. Scans may take longer.
  - name: QuorateSlowWrites
    interval: 10s
    input_series:
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="put", le="0.1"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="put", le="1"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="put", le="2.5"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="put", le="+Inf"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="scan", le="0.1"}', values: '0x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="scan", le="1"}', values: '0x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="scan", le="2.5"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node1:7001", op="scan", le="+Inf"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node2:7001", op="put", le="0.1"}', values: '0+8x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node2:7001", op="put", le="1"}', values: '0+8x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node2:7001", op="put", le="2.5"}', values: '0+10x90'}
      - {series: 'quorate_operation_seconds_bucket{instance="node2:7001", op="put", le="+Inf"}', values: '0+10x90'}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorateSlowWrites
        exp_alerts: []
      - eval_time: 12m
        alertname: QuorateSlowWrites
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001"}
            exp_annotations:
              summary: "One put in a hundred at node2:7001 takes more than 2.425s"
              description: "Compare the panels for disk syncs, round trips and proposals: a write is as slow as the slowest member of its majority."
              command: "quorate health --endpoint http://node2:7001 -o table"

  # A burst is over soon; a flood goes on. Other problems do not count.
  - name: QuorateOverloaded
    interval: 10s
    input_series:
      - {series: 'quorate_http_problems_total{instance="node1:7001", code="overloaded"}', values: '0x5 100x60'}
      - {series: 'quorate_http_problems_total{instance="node2:7001", code="overloaded"}', values: '0+50x60'}
      - {series: 'quorate_http_problems_total{instance="node3:7001", code="not_found"}', values: '0+900x60'}
    alert_rule_test:
      - eval_time: 1m30s
        alertname: QuorateOverloaded
        exp_alerts: []
      - eval_time: 8m
        alertname: QuorateOverloaded
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001"}
            exp_annotations:
              summary: "node2:7001 refuses 5 requests a second"
              description: "Clients exceed one of its limits, the rate of a token, or what it can serve."
              command: "quorate problems"

  # One node has a short peak, another a lasting overload.
  - name: QuorateSaturated
    interval: 10s
    input_series:
      - {series: 'quorate_admission_overloaded{instance="node1:7001"}', values: '0x30 1x6 0x60'}
      - {series: 'quorate_admission_overloaded{instance="node2:7001"}', values: '0x30 1x60'}
    alert_rule_test:
      - eval_time: 7m
        alertname: QuorateSaturated
        exp_alerts: []
      - eval_time: 11m
        alertname: QuorateSaturated
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001"}
            exp_annotations:
              summary: "node2:7001 gets more requests than it can serve"
              description: "The problem `overloaded` says what the node lacks, and who sends most. Slow that sender down, or add nodes."
              command: "quorate problems"

  # One node sees short locks all the time, another a lock that stays until its shard has a majority.
  - name: QuorateTransactionStuck
    interval: 10s
    input_series:
      - {series: 'quorate_transaction_oldest_lock_seconds{instance="node1:7001"}', values: '0 2 0 1 0x60'}
      - {series: 'quorate_transaction_oldest_lock_seconds{instance="node2:7001"}', values: '0x5 0+10x12 0x40'}
    alert_rule_test:
      - eval_time: 1m
        alertname: QuorateTransactionStuck
        exp_alerts: []
      - eval_time: 2m30s
        alertname: QuorateTransactionStuck
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "node2:7001"}
            exp_annotations:
              summary: "Keys led by node2:7001 have been locked for 1m 30s"
              description: "A transaction over several shards waits for a shard without a majority, and requests for its keys wait with it."
              command: "quorate problems"
      - eval_time: 5m
        alertname: QuorateTransactionStuck
        exp_alerts: []
