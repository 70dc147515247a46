{{/* A token as internal/access reads it. */}}
{{- define "quorate.newToken" -}}
qrt_{{ randBytes 32 | sha256sum | trunc 16 }}_{{ randBytes 32 | replace "+" "-" | replace "/" "_" | trimSuffix "=" }}
{{- end }}

{{/* A cluster secret as internal/pki reads it: 32 bytes and 4 of a checksum. Only urlParse decodes hexadecimal. */}}
{{- define "quorate.newSecret" -}}
{{- $raw := randBytes 32 | b64dec -}}
{{- $hex := print "quorate secret checksum " $raw | sha256sum | trunc 8 -}}
{{- $sum := (urlParse (print "/" (regexReplaceAll ".." $hex "%${0}"))).path | trimPrefix "/" -}}
qsec1_{{ print $raw $sum | b32enc | lower | replace "=" "" }}
{{- end }}

{{- if not .Values.existingSecret }}
{{- $name := include "quorate.secret" . }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    # The volumes outlast the release, and their cluster knows only these tokens.
    helm.sh/resource-policy: keep
data:
  cluster-secret: {{ get $old "cluster-secret" | default (include "quorate.newSecret" . | b64enc) }}
  {{- range list "root.token" "backup.token" "metrics.token" }}
  {{ . }}: {{ get $old . | default (include "quorate.newToken" $ | b64enc) }}
  {{- end }}
{{- end }}
