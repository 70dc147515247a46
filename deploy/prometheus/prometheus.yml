# For the five nodes of docker-compose.yml. Elsewhere, change the targets; the rules do not
# depend on names. The token is made by
#
#   quorate token create --role reader --deny --name prometheus --out FILE
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - rules/*.yml

scrape_configs:
  - job_name: quorate
    metrics_path: /metrics
    # Without this, each replica has 117 series. Nodes of release 0.3.0 and before refuse it.
    params: {summary: ["true"]}
    authorization:
      credentials_file: /prometheus/token
    static_configs:
      - targets:
          - node1:7001
          - node2:7001
          - node3:7001
          - node4:7001
          - node5:7001
