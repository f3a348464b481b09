{{- /* Every service except the nodes. The replicas of a service share one host of the plan, and thus one bundle. */}}
{{- range $name, $service := omit (include "kibubu.services" . | fromYaml) "node" }}
{{- $values := get $.Values $name }}
{{- $own := dict "root" $ "name" $name "host" $name "service" $service }}
---
apiVersion: apps/v1
kind: {{ if $values.storage }}StatefulSet{{ else }}Deployment{{ end }}
metadata: {name: {{ $name }}}
spec:
  replicas: {{ ternary 0 $values.replicas $.Values.restoreMode }}
  selector: {matchLabels: {app: {{ $name }}}}
  {{- if $values.storage }}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "kibubu.claim" $values.storage | nindent 8 }}
  {{- end }}
  template:
    {{- include "kibubu.pod" (merge (dict "labels" (dict "app" $name)) $own) | nindent 4 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      initContainers:
        {{- include "kibubu.install" $own | nindent 8 }}
        {{- if and (eq $name "edge") $.Values.redis.host }}
        {{- include "kibubu.requireServer" (merge (dict "server" "redis" "setting" "sessions") $own) | nindent 8 }}
        {{- else if eq $name "review" }}
        {{- include "kibubu.requireServer" (merge (dict "server" "postgresql" "setting" "database") $own) | nindent 8 }}
        {{- end }}
      containers:
        {{- include "kibubu.container" $own | nindent 8 }}
          {{- if or $service.public (eq $name "fraud") }}
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}  # Lets the Service stop routing to this pod.
          {{- end }}
        {{- include "kibubu.renew" $own | nindent 8 }}
      volumes:
        {{- include "kibubu.volumes" $name | nindent 8 }}
        {{- if not $values.storage }}
        - {name: data, emptyDir: {}}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec:
  selector: {app: {{ $name }}}
  {{- include "kibubu.servicePorts" $service | nindent 2 }}
{{- end }}
