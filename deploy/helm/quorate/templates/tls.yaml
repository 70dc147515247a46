{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "quorate.tlsSecret" . }}
{{- $service := include "quorate.name" . }}
{{- $hosts := concat .Values.tls.hosts (list (printf "*.%s" (include "quorate.domain" .)) (include "quorate.host" .)
  (printf "%s.%s.svc" $service .Release.Namespace) (printf "%s.%s" $service .Release.Namespace) $service "localhost") }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := $old.data | default dict }}
{{- /* New names get a new certificate from the same authority, so clients keep their trust. */}}
{{- if ne (dig "metadata" "annotations" "quorate/hosts" "" $old) (join "," $hosts) }}
{{- $ca := dict }}
{{- if hasKey $data "ca.key" }}
{{- $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}
{{- else }}
{{- $ca = genCAWithKey (printf "%s authority" $service) 3650 (genPrivateKey "ecdsa") }}
{{- end }}
{{- $cert := genSignedCertWithKey $service (list "127.0.0.1") $hosts 3650 $ca (genPrivateKey "ecdsa") }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    quorate/hosts: {{ join "," $hosts | quote }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
