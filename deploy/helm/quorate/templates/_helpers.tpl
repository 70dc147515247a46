{{/* The name of the StatefulSet. Other objects add a suffix, and a CronJob's name has at most 52 characters. */}}
{{- define "quorate.name" -}}
{{- $name := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) | replace "." "-" -}}
{{- if gt (len $name) 45 -}}
{{- $name = printf "%s-%s" (trunc 36 $name | trimSuffix "-") (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the nodes, and not the pods of jobs. */}}
{{- define "quorate.selector" -}}
{{ include "quorate.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The domain under which each pod has its name. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "quorate.host" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "quorate.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{- define "quorate.endpoint" -}}
{{ include "quorate.scheme" . }}://{{ include "quorate.host" . }}:7001
{{- end }}

{{- define "quorate.secret" -}}
{{ .Values.existingSecret | default (include "quorate.name" .) }}
{{- end }}

{{- define "quorate.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "quorate.name" .)) }}
{{- end }}

{{/* What the spec of every pod has. */}}
{{- define "quorate.pod" -}}
# The variables of a service called quorate would begin with QUORATE_, as settings do.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson (.Values.nodeSelector | default dict) }}
tolerations: {{ toJson (.Values.tolerations | default list) }}
{{- end }}

{{/* What every container has. */}}
{{- define "quorate.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which a job reaches the cluster. Its volume "access" is at /access. */}}
{{- define "quorate.jobEnv" -}}
- {name: QUORATE_ENDPOINT, value: {{ include "quorate.endpoint" . | quote }}}
- {name: QUORATE_TOKEN_FILE, value: /access/token}
- {name: QUORATE_TIMEOUT, value: 1m}
{{- if .Values.tls.enabled }}
- {name: QUORATE_CA_FILE, value: /access/ca.crt}
{{- end }}
{{- end }}

{{/* The volume "access". It takes a list of the chart's context and the token's name. */}}
{{- define "quorate.jobAccess" -}}
{{- $top := first . -}}
- name: access
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ include "quorate.secret" $top }}
          items: [{key: {{ last . }}.token, path: token}]
      {{- if $top.Values.tls.enabled }}
      - secret:
          name: {{ include "quorate.tlsSecret" $top }}
          items: [{key: ca.crt, path: ca.crt}]
          optional: true  # the upgrade that turns on TLS creates it after the hook has run
      {{- end }}
{{- end }}

{{/* The spec of a volume claim. It takes a size and a className. */}}
{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests: {storage: {{ .size }}}
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
