{{/* A job with the root token. It takes the chart's context as top, a name, when it runs, and its commands. */}}
{{- define "quorate.hook" }}
{{- $top := .top }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorate.name" $top }}-{{ .name }}
  labels: {{- include "quorate.labels" $top | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .when }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ .retries }}
  template:
    metadata:
      labels: {{- include "quorate.labels" $top | nindent 8 }}
    spec:
      {{- include "quorate.pod" $top | nindent 6 }}
      serviceAccountName: {{ include "quorate.name" $top }}
      restartPolicy: Never
      containers:
        {{- range $i, $args := .commands }}
        - name: {{ $.name }}-{{ $i }}
          {{- include "quorate.container" $top | nindent 10 }}
          args: {{ toJson $args }}
          env: {{- include "quorate.jobEnv" $top | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: access, mountPath: /access, readOnly: true}
        {{- end }}
      volumes: {{- include "quorate.jobAccess" (list $top "root") | nindent 8 }}
{{- end }}

{{- /* If this job fails, Helm changes nothing, and all pods stay. */}}
{{- $shrink := list "kubernetes" "shrink" (include "quorate.name" .) (int .Values.nodes | toString) }}
{{- include "quorate.hook" (dict "top" . "name" "shrink" "when" "pre-upgrade,pre-rollback" "retries" 2 "commands" (list $shrink)) }}

{{- if .Values.etcd }}
{{- $commands := list }}
{{- range .Values.etcd }}
{{- $commands = append $commands (list "keyspaces" "create" .keyspace) }}
{{- end }}
{{- include "quorate.hook" (dict "top" . "name" "keyspaces" "when" "post-install,post-upgrade" "retries" 6 "commands" (uniq $commands)) }}
{{- end }}
