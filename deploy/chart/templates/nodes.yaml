{{- /*
The ledger nodes. A pod never initialises a cluster: with an empty disk, it does not vote until it has copied the ledger.

The pods of a StatefulSet all refer to the same secrets, so each node has its own StatefulSet. Kubernetes would restart
those all at once, so they are updated only when the operator deletes their pods.
*/}}
{{- $service := (include "kibubu.services" . | fromYaml).node }}
{{- $values := .Values.node }}
{{- $single := $values.singleStatefulSet }}
{{- range $index := until (ternary 1 (int $values.count) $single) }}
{{- $host := ternary "node" (printf "node-%d" $index) $single }}
{{- $own := dict "root" $ "name" "node" "host" $host "service" $service }}
{{- $selector := ternary (dict "app" "node") (dict "app" "node" "node" $host) $single }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $host }}}
spec:
  replicas: {{ ternary $values.count 1 $single }}
  serviceName: nodes
  podManagementPolicy: Parallel  # No pod is ready until a majority runs.
  minReadySeconds: 10
  {{- if not $single }}
  updateStrategy: {type: OnDelete}
  {{- end }}
  selector: {matchLabels: {{ toJson $selector }}}
  template:
    {{- include "kibubu.pod" (merge (dict "labels" $selector) $own) | nindent 4 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      {{- if $.Values.backup.enabled }}
      shareProcessNamespace: true  # LMDB's lock file identifies readers, such as a backup, by their process IDs.
      {{- end }}
      initContainers:
        {{- if $single }}
        # The secret has every node's bundle, so only this pod's file is mounted. Such a mount is never updated.
        - name: install
          image: {{ include "kibubu.image" $own }}
          args: [kibubu, host, install, /bundles/node.tar, --root, /config]
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          volumeMounts:
            - {name: bundles, mountPath: /bundles/node.tar, subPathExpr: $(POD).tar, readOnly: true}
            - {name: config, mountPath: /config}
          {{- include "kibubu.confined" $ | nindent 10 }}
        {{- else }}
        {{- include "kibubu.install" $own | nindent 8 }}
        {{- end }}
      containers:
        {{- if not $.Values.restoreMode }}
        {{- include "kibubu.container" $own | nindent 8 }}
        {{- end }}
        {{- if not $single }}
        {{- include "kibubu.renew" $own | nindent 8 }}
        {{- end }}
        {{- if $.Values.backup.enabled }}
        # It idles until a CronJob or an operator runs `python -m node.backups` in it.
        - name: backup
          image: {{ include "kibubu.image" $own }}
          command: [sleep, infinity]
          envFrom: [{secretRef: {name: {{ quote $.Values.backup.secret }}}}]
          resources: {requests: {cpu: 100m, memory: 512Mi}}
          {{- include "kibubu.envAndProbes" (dict "root" $ "name" "backup") | nindent 10 }}
          {{- include "kibubu.confined" $ | nindent 10 }}
          {{- include "kibubu.mounts" $ | nindent 10 }}
            - {name: backup, mountPath: /backup}
        {{- end }}
      volumes:
        {{- include "kibubu.volumes" $host | nindent 8 }}
        {{- if $.Values.backup.enabled }}
        - name: backup
          ephemeral:
            volumeClaimTemplate:
              spec: {{- include "kibubu.claim" $.Values.backup.storage | nindent 16 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "kibubu.claim" $values.storage | nindent 8 }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: node}
spec:
  {{- if $single }}
  maxUnavailable: 1
  {{- else }}
  # maxUnavailable counts only the StatefulSets that have a pod, so it would overlook a node whose pod is missing.
  minAvailable: {{ sub $values.count 1 }}
  {{- end }}
  selector: {matchLabels: {app: node}}
---
apiVersion: v1
kind: Service
metadata: {name: nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: node}
  ports: [{name: metrics, port: {{ $service.ports.metrics }}}]
{{- range $index := until (int $values.count) }}
---
# This address stays when the pod is replaced, so no caller waits for DNS.
apiVersion: v1
kind: Service
metadata: {name: node-{{ $index }}}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ include "kibubu.nodePod" (dict "root" $ "index" $index) }}}
  {{- include "kibubu.servicePorts" $service | nindent 2 }}
{{- end }}
