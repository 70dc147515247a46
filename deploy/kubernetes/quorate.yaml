# Five Quorate nodes, each with its own volume.
#
#   secret=$(quorate secret new) &&
#     printf %s "$secret" | kubectl create secret generic quorate --from-file=cluster-secret=/dev/stdin
#   kubectl apply -f deploy/kubernetes/quorate.yaml
#   kubectl rollout status statefulset/quorate
#   for i in 0 1 2 3 4; do kubectl exec quorate-$i -- /quorate token create --role admin --name me && break; done
#
# Traffic between the nodes is encrypted with the cluster secret. Clients need a token. One pod creates the root token
# and keeps it in its volume, where commands in that pod find it; the last line above uses it to create one for you.
# Tokens are sent over plain HTTP unless you add QUORATE_TLS. If the cluster's network enforces policies, the
# NetworkPolicy admits only pods and namespaces with the label quorate-client: "true", and the namespace monitoring.
# Prometheus needs a token to scrape the pods: quorate token create --role reader --deny --name prometheus.
#
# It needs Kubernetes 1.30 and at least three machines. No machine gets two replicas of a shard.
#
# Before use, set the image, the size of the volumes and the resources. If you change replicas, change QUORATE_EXPECT
# and QUORATE_JOIN too (they only matter for the first start).
#
# NEVER LOWER replicas BEFORE THE NODES ARE REMOVED, or shards lose their majority. From five nodes to three, with an
# administrator's token and a port-forward to the service:
#
#   quorate kubernetes shrink quorate 3           # moves the replicas off quorate-3 and quorate-4, and waits
#   kubectl scale statefulset/quorate --replicas=3
#   kubectl delete pvc data-quorate-3 data-quorate-4
#
# A removed node cannot start on its old volume, so delete these before you scale up again. If one of them has the
# root token, create an administrator's token first. The chart in deploy/helm does all this by itself.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
  labels: {app: quorate}
spec:
  # Headless, to give each node a name. The names must resolve before the nodes are ready,
  # because nodes have to find each other to create the cluster.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: quorate}
  ports:
    - {name: http, port: 7001}
    - {name: peer, port: 7101}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  # For clients: every ready node serves every key.
  selector: {app: quorate}
  ports:
    - {name: http, port: 7001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  # Each shard has three replicas, and is unavailable while two of them are down.
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorate}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
spec:
  podSelector:
    matchLabels: {app: quorate}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: quorate}
    - from:
        - podSelector:
            matchLabels: {quorate-client: "true"}
        - namespaceSelector:
            matchLabels: {quorate-client: "true"}
        # Prometheus. Change the name if yours runs in another namespace.
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: 7001}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  serviceName: quorate-nodes
  replicas: 5
  # Start all pods at once: none becomes ready before all nodes have found each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7001"
        prometheus.io/path: /metrics
        prometheus.io/param_summary: "true"
    spec:
      # Longer than QUORATE_SHUTDOWN_WAIT, in which the node transfers its leaders.
      terminationGracePeriodSeconds: 30
      # The variables of the service quorate would begin with QUORATE_, as settings do.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        # Pods wait until there are three machines, so that no machine runs most of them.
        - maxSkew: 1
          minDomains: 3
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app: quorate}
      containers:
        - name: quorate
          image: quorate:local
          args: [serve]
          env:
            - name: QUORATE_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # Replicas are spread over zones, so pods on one machine do not share a shard.
            - name: QUORATE_ZONE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            - {name: QUORATE_DATA_DIR, value: /data}
            - {name: QUORATE_HTTP_LISTEN, value: "0.0.0.0:7001"}
            - {name: QUORATE_HTTP_ADVERTISE, value: "$(QUORATE_NAME).quorate-nodes:7001"}
            - {name: QUORATE_PEER_LISTEN, value: "0.0.0.0:7101"}
            - {name: QUORATE_PEER_ADVERTISE, value: "$(QUORATE_NAME).quorate-nodes:7101"}
            - name: QUORATE_JOIN
              value: "quorate-0.quorate-nodes:7101,quorate-1.quorate-nodes:7101,quorate-2.quorate-nodes:7101,quorate-3.quorate-nodes:7101,quorate-4.quorate-nodes:7101"
            - {name: QUORATE_EXPECT, value: "5"}
            - {name: QUORATE_CLUSTER_SECRET_FILE, value: /secret/cluster-secret}
            - {name: QUORATE_AUTH, value: "true"}
            - {name: QUORATE_ROOT_TOKEN_FILE, value: /data/root.token}
            - {name: QUORATE_TOKEN_FILE, value: /data/root.token}
            - {name: QUORATE_LOG_FORMAT, value: json}
          ports:
            - {name: http, containerPort: 7001}
            - {name: peer, containerPort: 7101}
          # A start may have to replay the log, so the other probes begin only after it.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        # As a file, the secret can be replaced while the nodes run.
        - name: secret
          secret: {secretName: quorate, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
