# Five nodes, each a container with its own volume, reachable on 127.0.0.1:7001 to 7005.
#
#   docker compose up -d                                start the cluster, and wait until it serves
#   docker compose exec node1 /quorate nodes            list its nodes
#   TOKEN=$(docker compose exec -T node1 /quorate token create --role writer --name me)
#   curl -H "Authorization: Bearer $TOKEN" http://127.0.0.1:7001/v1/cluster
#   docker cp quorate-node1:/tokens/root.token .        copy the root token
#   docker kill quorate-node3; docker start quorate-node3
#   docker compose --profile observability up -d        with Prometheus (:9090) and Grafana (:3000)
#   docker compose down -v                              delete everything
#
# Traffic between the nodes is encrypted with a secret that the service "secret" creates once in its own volume.
# Clients need a token. The node that creates the root token writes it to the volume "tokens", where commands
# inside the containers find it. Clients reach the nodes over plain HTTP, only on this machine's loopback.
#
# This file works with docker-compose 1.29 and Compose v2. With 1.29 on a newer engine,
# run `down` before `up` when the file or the image has changed.

x-node: &node
  image: ${QUORATE_IMAGE:-quorate:local}
  restart: unless-stopped
  stop_grace_period: 20s
  networks: [cluster]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  depends_on:
    secret: {condition: service_completed_successfully}

x-env: &env
  QUORATE_DATA_DIR: /data
  QUORATE_HTTP_LISTEN: 0.0.0.0:7001
  QUORATE_PEER_LISTEN: 0.0.0.0:7101
  QUORATE_JOIN: node1:7101,node2:7101,node3:7101,node4:7101,node5:7101
  QUORATE_EXPECT: "5"
  QUORATE_SHARDS: "8"
  QUORATE_CLUSTER_SECRET_FILE: /secret/cluster.secret
  QUORATE_AUTH: "true"
  QUORATE_PRIVATE_HTTP: "true" # the ports below are published on loopback only
  QUORATE_ROOT_TOKEN_FILE: /tokens/root.token
  QUORATE_TOKEN_FILE: /tokens/root.token
  QUORATE_LOG_FORMAT: json

services:
  # Creates the cluster secret if it does not exist, and exits. All nodes depend on this service, so it alone builds
  # the image: builds of one tag by several services collide.
  secret:
    image: ${QUORATE_IMAGE:-quorate:local}
    build: .
    container_name: ${QUORATE_PREFIX:-quorate}-secret
    command: [secret, new, --out, /secret/cluster.secret, --keep]
    restart: "no"
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    volumes: ["secret:/secret"]

  node1:
    <<: *node
    container_name: ${QUORATE_PREFIX:-quorate}-node1
    hostname: node1
    environment:
      <<: *env
      QUORATE_NAME: node1
      QUORATE_HTTP_ADVERTISE: node1:7001
      QUORATE_CONSOLE_ADDRESS: 127.0.0.1:${QUORATE_PORT1:-7001}
      QUORATE_START_COMMAND: docker start ${QUORATE_PREFIX:-quorate}-node1
      QUORATE_STOP_COMMAND: docker kill ${QUORATE_PREFIX:-quorate}-node1
      QUORATE_PEER_ADVERTISE: node1:7101
    ports: ["127.0.0.1:${QUORATE_PORT1:-7001}:7001"]
    volumes: ["data1:/data", "secret:/secret:ro", "tokens:/tokens"]

  node2:
    <<: *node
    container_name: ${QUORATE_PREFIX:-quorate}-node2
    hostname: node2
    environment:
      <<: *env
      QUORATE_NAME: node2
      QUORATE_HTTP_ADVERTISE: node2:7001
      QUORATE_CONSOLE_ADDRESS: 127.0.0.1:${QUORATE_PORT2:-7002}
      QUORATE_START_COMMAND: docker start ${QUORATE_PREFIX:-quorate}-node2
      QUORATE_STOP_COMMAND: docker kill ${QUORATE_PREFIX:-quorate}-node2
      QUORATE_PEER_ADVERTISE: node2:7101
    ports: ["127.0.0.1:${QUORATE_PORT2:-7002}:7001"]
    volumes: ["data2:/data", "secret:/secret:ro", "tokens:/tokens"]

  node3:
    <<: *node
    container_name: ${QUORATE_PREFIX:-quorate}-node3
    hostname: node3
    environment:
      <<: *env
      QUORATE_NAME: node3
      QUORATE_HTTP_ADVERTISE: node3:7001
      QUORATE_CONSOLE_ADDRESS: 127.0.0.1:${QUORATE_PORT3:-7003}
      QUORATE_START_COMMAND: docker start ${QUORATE_PREFIX:-quorate}-node3
      QUORATE_STOP_COMMAND: docker kill ${QUORATE_PREFIX:-quorate}-node3
      QUORATE_PEER_ADVERTISE: node3:7101
    ports: ["127.0.0.1:${QUORATE_PORT3:-7003}:7001"]
    volumes: ["data3:/data", "secret:/secret:ro", "tokens:/tokens"]

  node4:
    <<: *node
    container_name: ${QUORATE_PREFIX:-quorate}-node4
    hostname: node4
    environment:
      <<: *env
      QUORATE_NAME: node4
      QUORATE_HTTP_ADVERTISE: node4:7001
      QUORATE_CONSOLE_ADDRESS: 127.0.0.1:${QUORATE_PORT4:-7004}
      QUORATE_START_COMMAND: docker start ${QUORATE_PREFIX:-quorate}-node4
      QUORATE_STOP_COMMAND: docker kill ${QUORATE_PREFIX:-quorate}-node4
      QUORATE_PEER_ADVERTISE: node4:7101
    ports: ["127.0.0.1:${QUORATE_PORT4:-7004}:7001"]
    volumes: ["data4:/data", "secret:/secret:ro", "tokens:/tokens"]

  node5:
    <<: *node
    container_name: ${QUORATE_PREFIX:-quorate}-node5
    hostname: node5
    environment:
      <<: *env
      QUORATE_NAME: node5
      QUORATE_HTTP_ADVERTISE: node5:7001
      QUORATE_CONSOLE_ADDRESS: 127.0.0.1:${QUORATE_PORT5:-7005}
      QUORATE_START_COMMAND: docker start ${QUORATE_PREFIX:-quorate}-node5
      QUORATE_STOP_COMMAND: docker kill ${QUORATE_PREFIX:-quorate}-node5
      QUORATE_PEER_ADVERTISE: node5:7101
    ports: ["127.0.0.1:${QUORATE_PORT5:-7005}:7001"]
    volumes: ["data5:/data", "secret:/secret:ro", "tokens:/tokens"]

  # Does nothing, but makes `up -d` wait until the nodes serve and the root token exists.
  ready:
    image: ${QUORATE_IMAGE:-quorate:local}
    container_name: ${QUORATE_PREFIX:-quorate}-ready
    command: [--version]
    restart: "no"
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}
      node4: {condition: service_healthy}
      node5: {condition: service_healthy}

  # Creates a token for Prometheus, which can read metrics but no keys, if it does not exist, and exits.
  prometheus-token:
    image: ${QUORATE_IMAGE:-quorate:local}
    container_name: ${QUORATE_PREFIX:-quorate}-prometheus-token
    profiles: [observability]
    command:
      - token
      - create
      - --role=reader
      - --deny
      - --name=prometheus
      - --out=/data/token
      - --keep
      - --endpoint=http://node1:7001,http://node2:7001,http://node3:7001,http://node4:7001,http://node5:7001
      - --token-file=/tokens/root.token
    restart: "no"
    networks: [cluster]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    depends_on:
      node1: {condition: service_healthy}
    volumes: ["tokens:/tokens:ro", "prometheus-data:/data"]

  # Runs as the nodes' user, because only that user can read the token.
  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [observability]
    restart: unless-stopped
    user: "65532:65532"
    networks: [cluster]
    depends_on:
      prometheus-token: {condition: service_completed_successfully}
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.retention.time=7d
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/prometheus:/etc/prometheus:ro
      - prometheus-data:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [observability]
    restart: unless-stopped
    networks: [cluster]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/overview.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana

networks:
  cluster: {}

volumes:
  secret: {}
  tokens: {}
  data1: {}
  data2: {}
  data3: {}
  data4: {}
  data5: {}
  prometheus-data: {}
  grafana: {}
