# docs/kubernetes.md explains the chart. values.schema.json checks these values.

image:
  repository: quorate
  tag: local
  pullPolicy: IfNotPresent
  pullSecrets: []

# Change it with `helm upgrade`, which removes nodes from the cluster before their pods go.
nodes: 3

# Only for a new cluster. Later, use `quorate config set`.
initial:
  shards: 1 # the cluster splits it by size and load
  replicationFactor: 3

# Kubernetes does not let an upgrade change these.
storage:
  size: 20Gi
  className: ""  # empty: the default class

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

# The replicas of a shard are in different zones. With neither value, each machine is a zone.
zones:
  label: ""  # a label of the machines, such as topology.kubernetes.io/zone
  machines: {}  # or the zone of each machine, such as {worker-1: rack-a}; pods run only there
  # Pods wait until there are three machines, or zones with a label. Set it to false on a test cluster.
  required: true

# A Secret of your own with cluster-secret, root.token, backup.token and metrics.token.
# Empty: the chart creates one, and keeps it.
existingSecret: ""

# HTTPS for clients. Traffic between nodes is always encrypted.
tls:
  enabled: false
  existingSecret: ""  # with tls.crt, tls.key and ca.crt; empty: the chart creates an authority
  hosts: []  # more names for the certificate that the chart creates

# Keyspaces for etcd's clients, such as [{keyspace: patroni, port: 2379}]. The chart creates them.
etcd: []

service:
  type: ClusterIP
  annotations: {}

# Lets evictions take one pod at a time.
disruptionBudget:
  enabled: true

# How long a pod that is told to stop waits until stopping is safe. Then it stops anyway.
stopWaitSeconds: 3600

backup:
  enabled: false
  schedule: "0 2 * * *"
  keep: 14
  target: ""  # such as s3://bucket/prod; empty: a volume that the chart creates, and keeps
  storage:
    size: 100Gi
    className: ""
  envSecret: ""  # a Secret with variables, such as AWS_ACCESS_KEY_ID
  serviceAccountName: ""  # for a web identity
  extraArgs: []
  resources:
    limits: {memory: 1Gi}

monitoring:
  serviceMonitor: false  # needs the Prometheus Operator
  alerts: false  # the same
  dashboards: false  # ConfigMaps for Grafana's sidecar
  labels: {}  # by which Prometheus selects the first two
  interval: 15s

extraArgs: []  # for `quorate serve`, such as --allow-origin=https://app.example.com
extraEnv: []
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
clusterDomain: cluster.local
