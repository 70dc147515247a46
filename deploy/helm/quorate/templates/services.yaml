{{- define "quorate.ports" -}}
- {name: http, port: 7001, targetPort: http}
{{- range .Values.etcd }}
- {name: etcd-{{ int .port }}, port: {{ int .port }}}
{{- end }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-nodes
  labels: {{- include "quorate.selector" . | nindent 4 }}
spec:
  # Gives each node a name. The names must resolve before the nodes are ready, because they have to find each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- include "quorate.ports" . | nindent 4 }}
    - {name: peer, port: 7101, targetPort: peer}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations: {{ toJson (.Values.service.annotations | default dict) }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- include "quorate.ports" . | nindent 4 }}
{{- if (.Values.disruptionBudget).enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- end }}
