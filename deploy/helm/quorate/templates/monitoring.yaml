{{- $name := include "quorate.name" . }}
{{- $labels := merge (include "quorate.labels" . | fromYaml) (.Values.monitoring.labels | default dict) }}
{{- $missing := "files/ has links into deploy/: use the chart in its checkout, or the archive of helm package" }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  # The headless service, which also has the pods that are not ready.
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  endpoints:
    - port: http
      scheme: {{ include "quorate.scheme" . }}
      interval: {{ .Values.monitoring.interval }}
      params: {summary: ["true"]}
      authorization:
        credentials: {name: {{ include "quorate.secret" . }}, key: metrics.token}
      {{- if .Values.tls.enabled }}
      tlsConfig:
        serverName: {{ include "quorate.host" . }}
        ca:
          secret: {name: {{ include "quorate.tlsSecret" . }}, key: ca.crt}
      {{- end }}
      # Alerts and dashboards expect this job. A pod keeps its name, but not its address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: quorate}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- $groups := list }}
{{- range $path, $_ := .Files.Glob "files/rules/*.yml" }}
{{- $groups = concat $groups ($.Files.Get $path | fromYaml).groups }}
{{- end }}
{{- if not $groups }}{{ fail $missing }}{{ end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- if .Values.monitoring.dashboards }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ base $path | trimSuffix ".json" }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    grafana_dashboard: "1"
data:
  quorate-{{ base $path }}: {{ $.Files.Get $path | toJson }}
{{- else }}
{{- fail $missing }}
{{- end }}
{{- end }}
