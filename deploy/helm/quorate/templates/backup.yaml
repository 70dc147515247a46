{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
{{- $name := printf "%s-backup" (include "quorate.name" .) }}
{{- if not $backup.target }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "quorate.claim" $backup.storage | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {{- include "quorate.labels" . | nindent 12 }}
        spec:
          {{- include "quorate.pod" . | nindent 10 }}
          serviceAccountName: {{ quote $backup.serviceAccountName }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "quorate.container" . | nindent 14 }}
              args: {{ concat (list "backup" ($backup.target | default "/backup") (printf "--keep=%d" (int $backup.keep))) $backup.extraArgs | toJson }}
              env: {{- include "quorate.jobEnv" . | nindent 16 }}
              {{- with $backup.envSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              resources: {{ toJson ($backup.resources | default dict) }}
              volumeMounts:
                - {name: access, mountPath: /access, readOnly: true}
                {{- if not $backup.target }}
                - {name: backup, mountPath: /backup}
                {{- end }}
          volumes:
            {{- include "quorate.jobAccess" (list . "backup") | nindent 12 }}
            {{- if not $backup.target }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ $name }}}
            {{- end }}
{{- end }}
