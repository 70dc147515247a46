# Errors and latencies that clients see. See cluster.yml for the form of the expressions.
groups:
  - name: quorate-service
    rules:
      - alert: QuorateHTTPErrors
        expr: >-
          sum by (instance) (rate(quorate_http_request_seconds_count{class="5xx", route=~"/v1/.*"}[5m]))
          / sum by (instance) (rate(quorate_http_request_seconds_count{route=~"/v1/.*"}[5m])) > 0.01
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests at {{ $labels.instance }} fail"
          description: "quorate_http_problems_total has their codes. `unavailable` and `timeout` mean that a shard has no majority or is too slow."
          command: quorate shards --endpoint http://{{ $labels.instance }}

      - alert: QuorateOutcomeUnknown
        expr: >-
          sum(rate(quorate_operations_total{result="unknown"}[5m]))
          / sum(rate(quorate_operations_total{result=~"applied|not-applied|unknown"}[5m])) > 0.001
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of writes have an unknown outcome"
          description: "Their deadlines passed while they were in progress. Clients can retry them safely only with the same Idempotency-Key."
          command: quorate shards

      - alert: QuorateSlowWrites
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quorate_operation_seconds_bucket{op="put"}[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One put in a hundred at {{ $labels.instance }} takes more than {{ $value | humanizeDuration }}"
          description: "Compare the panels for disk syncs, round trips and proposals: a write is as slow as the slowest member of its majority."
          command: quorate health --endpoint http://{{ $labels.instance }} -o table

      - alert: QuorateOverloaded
        expr: sum by (instance) (rate(quorate_http_problems_total{code="overloaded"}[5m])) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | printf \"%.0f\" }} requests a second"
          description: "Clients exceed one of its limits, the rate of a token, or what it can serve."
          command: quorate problems

      - alert: QuorateSaturated
        expr: avg_over_time(quorate_admission_overloaded[5m]) > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets more requests than it can serve"
          description: "The problem `overloaded` says what the node lacks, and who sends most. Slow that sender down, or add nodes."
          command: quorate problems

      - alert: QuorateTransactionStuck
        expr: quorate_transaction_oldest_lock_seconds > 30
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Keys led by {{ $labels.instance }} have been locked for {{ $value | humanizeDuration }}"
          description: "A transaction over several shards waits for a shard without a majority, and requests for its keys wait with it."
          command: quorate problems
