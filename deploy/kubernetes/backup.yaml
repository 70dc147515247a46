# A nightly backup of all keys to a volume. The token may read all keys and change nothing:
#
#   token=$(quorate token create --role reader --name backup) &&
#     printf %s "$token" | kubectl create secret generic quorate-backup --from-file=token=/dev/stdin
#   kubectl apply -f deploy/kubernetes/backup.yaml
#   kubectl create job --from=cronjob/quorate-backup first-backup
#
# Before use, set the image and the size of the volume, which has to hold all backups that are kept and one more.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quorate-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 100Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: quorate-backup
spec:
  schedule: "0 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {quorate-client: "true"}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: quorate:local
              args: [backup, /backup, --keep, "14"]
              env:
                - {name: QUORATE_ENDPOINT, value: "http://quorate:7001"}
                - name: QUORATE_TOKEN
                  valueFrom:
                    secretKeyRef: {name: quorate-backup, key: token}
              resources:
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backup, mountPath: /backup}
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: quorate-backup}
