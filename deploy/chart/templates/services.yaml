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
    metadata: {labels: {app: {{ $name }}, app.kubernetes.io/part-of: kibubu}}
    spec:
      {{- include "kibubu.pod" $ | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: {{ $name }}}}
      initContainers:
        {{- include "kibubu.install" $own | nindent 8 }}
        {{- if and (eq $name "edge") $.Values.redis.host }}
        {{- include "kibubu.requireServer" (merge (dict "server" "redis" "setting" "sessions") $own) | nindent 8 }}
        {{- else if eq $name "review" }}
        {{- include "kibubu.requireServer" (merge (dict "server" "postgresql" "setting" "database") $own) | nindent 8 }}
        {{- end }}
      containers:
        {{- include "kibubu.container" $own | nindent 8 }}
          {{- if has $name (list "edge" "api") }}
          # Readiness does not need a leader. Without one, callers must still get a screen or an error to act on.
          startupProbe: {httpGet: {port: http, path: /livez}, periodSeconds: 2, failureThreshold: 150}
          livenessProbe: {httpGet: {port: http, path: /livez}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {port: http, path: /livez}, timeoutSeconds: 5}
          {{- else }}
          startupProbe: {tcpSocket: {port: {{ ternary "grpc" "metrics" (eq $name "fraud") }}}, failureThreshold: 60}
          livenessProbe: {httpGet: {port: metrics, path: /metrics}, timeoutSeconds: 10, failureThreshold: 6}
          {{- end }}
          {{- if eq $name "fraud" }}
          readinessProbe: {tcpSocket: {port: grpc}}
          {{- else if eq $name "review" }}
          readinessProbe:  # The console accepts only known host names, and its listen address is one.
            httpGet: {port: http, path: /healthz, httpHeaders: [{name: Host, value: "0.0.0.0:{{ $service.ports.http }}"}]}
            timeoutSeconds: 5
          {{- end }}
          {{- if $service.public }}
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
