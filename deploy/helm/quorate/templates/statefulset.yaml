{{- $name := include "quorate.name" . }}
{{- $self := printf "$(POD).%s" (include "quorate.domain" .) }}
{{- $zones := .Values.zones }}
{{- if and $zones.label $zones.machines }}
{{- fail "set zones.label or zones.machines, not both" }}
{{- end }}
{{- $join := list }}
{{- range until (int .Values.nodes) }}
{{- $join = append $join (printf "%s-%d.%s:7101" $name . (include "quorate.domain" $)) }}
{{- end }}
# What depends on the number of nodes stays out of the pod's template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  QUORATE_JOIN: {{ join "," $join | quote }}
  QUORATE_EXPECT: {{ int .Values.nodes | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.nodes }}
  # No pod becomes ready before all nodes of a new cluster have found each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorate.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{ toJson (.Values.podAnnotations | default dict) }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      # After pre-stop, the node hands over its leaderships and finishes its requests.
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 30 }}
      topologySpreadConstraints:
        {{- range compact (list $zones.label "kubernetes.io/hostname") | uniq }}
        - topologyKey: {{ . | quote }}
          maxSkew: 1
          {{- if and $zones.required (or (not $zones.label) (eq . $zones.label)) }}
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "quorate.selector" $ | nindent 14 }}
        {{- end }}
      {{- with $zones.machines }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              {{- range $machine, $zone := . }}
              - matchFields: [{key: metadata.name, operator: In, values: [{{ quote $machine }}]}]
              {{- end }}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          args:
            - kubernetes
            - start
            - --data-dir=/data/node
            - --pod-dir=/pod
            - --machine=$(MACHINE)
            {{- with $zones.label }}
            - {{ printf "--zone-label=%s" . | quote }}
            {{- end }}
            {{- range $machine, $zone := $zones.machines }}
            - {{ printf "--zones=%s=%s" $machine $zone | quote }}
            {{- end }}
            - --
            - --name=$(POD)
            - --http-listen=0.0.0.0:7001
            - --http-advertise={{ $self }}:7001
            - --peer-listen=0.0.0.0:7101
            - --peer-advertise={{ $self }}:7101
            - --cluster-secret-file=/secret/cluster-secret
            - --auth
            - --initial-tokens-dir=/secret
            - --shards={{ int .Values.initial.shards }}
            - --replication-factor={{ int .Values.initial.replicationFactor }}
            - --log-format=json
            {{- if .Values.tls.enabled }}
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
            {{- end }}
            {{- range .Values.etcd }}
            - --etcd-listen={{ .keyspace }}=0.0.0.0:{{ int .port }}
            - --etcd-advertise={{ .keyspace }}={{ $self }}:{{ int .port }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: MACHINE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            # For the command line in the pod.
            - {name: QUORATE_ENDPOINT, value: "{{ include "quorate.scheme" . }}://{{ $self }}:7001"}
            - {name: QUORATE_TOKEN_FILE, value: /secret/root.token}
            {{- if .Values.tls.enabled }}
            - {name: QUORATE_CA_FILE, value: /tls/ca.crt}
            {{- end }}
            # Kubernetes does not expand $(POD) in a hook's command.
            - {name: QUORATE_POD, value: $(POD)}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            {{- range .Values.etcd }}
            - {name: etcd-{{ int .port }}, containerPort: {{ int .port }}}
            {{- end }}
          lifecycle:
            preStop:
              exec:
                command:
                  - /quorate
                  - kubernetes
                  - pre-stop
                  - --wait={{ int .Values.stopWaitSeconds }}s
                  - --others={{ include "quorate.endpoint" . }}
          {{- $scheme := include "quorate.scheme" . | upper }}
          # A start may have to replay the log, so the other probes begin only after it.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{ toJson (.Values.resources | default dict) }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: pod, mountPath: /pod}
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
      volumes:
        - name: pod
          emptyDir: {sizeLimit: 1Mi}
        - name: secret
          secret: {secretName: {{ include "quorate.secret" . }}, defaultMode: 0440}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "quorate.tlsSecret" . }}
            defaultMode: 0440
            items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "quorate.claim" .Values.storage | nindent 8 }}
