{{- /*
A job cannot back up a node from a pod of its own. The volume is ReadWriteOnce, and every reader of a running ledger
must be in the node's process namespace. Each job therefore runs the backup in the `backup` container of its node.
*/}}
{{- if .Values.backup.enabled }}
{{- $count := int .Values.node.count }}
{{- range $index := until $count }}
{{- $name := printf "backup-node-%d" $index }}
{{- $pod := include "kibubu.nodePod" (dict "root" $ "index" $index) }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}}
rules:
  - {apiGroups: [""], resources: [pods], resourceNames: [{{ $pod }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods/exec], resourceNames: [{{ $pod }}], verbs: [get, create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ $name }}}
spec:
  schedule: "{{ div (mul 60 $index) $count }} {{ $.Values.backup.hours }} * * *"
  suspend: {{ $.Values.restoreMode }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  jobTemplate:
    spec:
      backoffLimit: 1
      template:
        {{- include "kibubu.pod" (dict "root" $ "name" "backup" "labels" (dict "app" "backup")) | nindent 8 }}
          serviceAccountName: {{ $name }}
          restartPolicy: Never
          containers:
            - name: kubectl
              image: {{ quote $.Values.backup.kubectlImage }}
              command: [kubectl, exec, {{ $pod }}, --container=backup, --]
              args: [nice, python, -m, node.backups, --config, /etc/kibubu/node/config.toml, --work, /backup, store]
              resources: {requests: {cpu: 10m, memory: 64Mi}}
              {{- include "kibubu.envAndProbes" (dict "root" $ "name" "backup") | nindent 14 }}
              {{- include "kibubu.confined" $ | nindent 14 }}
{{- end }}

{{- if .Values.review.replicas }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: console-backup}
spec:
  schedule: "55 {{ .Values.backup.hours }} * * *"
  suspend: {{ .Values.restoreMode }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  jobTemplate:
    spec:
      backoffLimit: 1
      template:
        {{- $command := list "python" "-m" "console.maintenance" "--config" "/etc/kibubu/review/config.toml" "store" }}
        {{- include "kibubu.consoleBackup" (dict "root" . "command" $command) | nindent 8 }}
          restartPolicy: Never
{{- if .Values.restoreMode }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: console-restore}
spec:
  selector: {matchLabels: {app: console-backup}}
  template:
    {{- include "kibubu.consoleBackup" (dict "root" . "command" (list "sleep" "infinity")) | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A pod template that runs `command` with the console's bundle and its backup repository. */}}
{{- define "kibubu.consoleBackup" -}}
{{- $own := dict "root" .root "name" "review" "host" "review" -}}
{{ include "kibubu.pod" (dict "root" .root "name" "backup" "labels" (dict "app" "console-backup")) }}
  automountServiceAccountToken: false
  initContainers:
    {{- include "kibubu.install" $own | nindent 4 }}
  containers:
    - name: backup
      image: {{ include "kibubu.image" $own }}
      command: {{ toJson .command }}
      envFrom: [{secretRef: {name: {{ quote .root.Values.backup.consoleSecret }}}}]
      resources: {requests: {cpu: 100m, memory: 256Mi}}
      {{- include "kibubu.envAndProbes" (dict "root" .root "name" "backup") | nindent 6 }}
      {{- include "kibubu.confined" . | nindent 6 }}
      {{- include "kibubu.mounts" . | nindent 6 }}
  volumes:
    {{- include "kibubu.volumes" "review" | nindent 4 }}
    - {name: data, emptyDir: {}}
{{- end }}
