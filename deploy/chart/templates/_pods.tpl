{{/* Parts that the pods share. Most take a dictionary with the chart's `root` and the service's `name`. */}}

{{/* The entries of services.yaml that have replicas, with the connectors' inbound ports added. */}}
{{- define "kibubu.services" -}}
{{- $services := .Files.Get "services.yaml" | fromYaml }}
{{- range .Values.connectors.inboundPorts }}
  {{- $name := printf "inbound-%d" (int .) }}
  {{- $_ := set $services.connectors.ports $name . }}
  {{- $_ := set $services.connectors "public" (append $services.connectors.public $name) }}
{{- end }}
{{- range $name := keys $services }}
  {{- if and (ne $name "node") (not (get $.Values $name).replicas) }}{{ $_ := unset $services $name }}{{ end }}
{{- end }}
{{- toYaml $services }}
{{- end }}

{{- define "kibubu.image" -}}
{{- $image := (get (.root.Files.Get "services.yaml" | fromYaml) .name).image }}
{{- $tag := coalesce (get .root.Values .name).imageTag .root.Values.image.tag .root.Chart.AppVersion }}
{{- printf "%s/kibubu-%s:%s" .root.Values.image.registry $image $tag | quote }}
{{- end }}

{{- define "kibubu.nodePod" -}}
node-{{ .index }}{{ if not .root.Values.node.singleStatefulSet }}-0{{ end }}
{{- end }}

{{- define "kibubu.confined" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* The `pod` table of the workload `name`, merged over the table for all workloads. */}}
{{- define "kibubu.podValues" -}}
{{- $own := get .root.Values .name | default dict }}
{{- $pod := deepCopy (.root.Values.pod | default dict) }}
{{- range $key, $value := pick $own "nodeSelector" "tolerations" }}{{/* Chart 0.3.0 had these two, for the nodes. */}}
  {{- if $value }}{{ $_ := set $pod $key $value }}{{ end }}
{{- end }}
{{- toJson (mergeOverwrite (deepCopy $pod) ($own.pod | default dict)) }}
{{- end }}

{{/* The start of every pod template: its metadata, identity and placement. Also takes the pod's `labels`. */}}
{{- define "kibubu.pod" -}}
{{- $pod := include "kibubu.podValues" . | fromJson }}
{{- $peers := dict "matchLabels" (pick .labels "app") -}}
metadata:
  labels: {{ toJson (merge (dict "app.kubernetes.io/part-of" "kibubu") .labels) }}
  {{- with $pod.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  {{- with .root.Values.image.pullSecrets }}
  imagePullSecrets: [{{ range . }}{name: {{ quote . }}}, {{ end }}]
  {{- end }}
  {{- range $key, $value := pick $pod "priorityClassName" "nodeSelector" "tolerations" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ if $pod.requireZoneSpread }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
      labelSelector: {{ toJson $peers }}
      matchLabelKeys: [pod-template-hash]  # A rollout does not count the pods that it replaces.
  affinity:
    {{- with $pod.nodeAffinity }}
    nodeAffinity: {{ toJson . }}
    {{- end }}
    # A second spread constraint could not separate the pods, because it would ignore machines without a zone.
    podAntiAffinity:
      {{- if eq .name "node" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: {{ quote .root.Values.node.topologyKey }}, labelSelector: {{ toJson $peers }}}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson $peers }}}}
      {{- end }}
{{- end }}

{{/* A container's own `env` and `probes`, if it has any, with the variables and timings of the values. */}}
{{- define "kibubu.envAndProbes" -}}
{{- $pod := include "kibubu.podValues" . | fromJson }}
{{- with concat (.env | default list) ($pod.env | default list) }}
env: {{ toJson . }}
{{- end }}
{{- range $kind, $probe := .probes }}
{{ $kind }}Probe: {{ toJson (mergeOverwrite $probe (dig "probes" $kind dict $pod)) }}
{{- end }}
{{- end }}

{{- define "kibubu.probes" -}}
{{- if has .name (list "edge" "api") }}
# Readiness does not need a leader. Without one, callers must still get a screen or an error to act on.
startup: {httpGet: {port: http, path: /livez}, periodSeconds: 2, failureThreshold: 150}
liveness: {httpGet: {port: http, path: /livez}, timeoutSeconds: 5, failureThreshold: 6}
readiness: {httpGet: {port: http, path: /livez}, timeoutSeconds: 5}
{{- else }}
startup:  # A node may need a long time to open its ledger.
  tcpSocket: {port: {{ ternary "grpc" "metrics" (eq .name "fraud") }}}
  failureThreshold: {{ ternary 180 60 (eq .name "node") }}
liveness: {httpGet: {port: metrics, path: /metrics}, timeoutSeconds: 10, failureThreshold: 6}
{{- end }}
{{- if eq .name "node" }}
readiness: {exec: {command: [python, -m, cluster.host.ready]}, timeoutSeconds: 10}
{{- else if eq .name "fraud" }}
readiness: {tcpSocket: {port: grpc}}
{{- else if eq .name "review" }}
readiness:  # The console accepts only known host names, and its listen address is one.
  httpGet: {port: http, path: /healthz, httpHeaders: [{name: Host, value: "0.0.0.0:{{ .service.ports.http }}"}]}
  timeoutSeconds: 5
{{- end }}
{{- end }}

{{/* The init container that installs the bundle of `host`. */}}
{{- define "kibubu.install" -}}
- name: install
  args: [kibubu, host, install, /bundles/{{ .host }}.tar, --root, /config]
  {{- include "kibubu.installer" . | nindent 2 }}
{{- end }}

{{/* Installs the secret again each minute, so that new certificates and keys need no restart. */}}
{{- define "kibubu.renew" -}}
- name: renew
  command: [sh, -c, 'trap "exit 0" TERM; while sleep 60 & wait; do "$@" > /dev/null; done', renew]
  args: [kibubu, host, install, /bundles/{{ .host }}.tar, --root, /config]
  resources: {requests: {cpu: 20m, memory: 96Mi}}
  {{- include "kibubu.installer" . | nindent 2 }}
{{- end }}

{{- define "kibubu.installer" -}}
image: {{ include "kibubu.image" . }}
volumeMounts: [{name: bundles, mountPath: /bundles, readOnly: true}, {name: config, mountPath: /config}]
{{ include "kibubu.confined" . }}
{{- end }}

{{/* The init container that stops a pod whose bundle lacks the `setting` for the server that the values name. */}}
{{- define "kibubu.requireServer" -}}
{{- $host := (get .root.Values .server).host -}}
- name: require-{{ .server }}
  image: {{ include "kibubu.image" . }}
  command: [sh, -c, 'grep "^$1" "$2" | cut -d= -f2- | grep -qwF -- "$3" || { echo "$4" >&2; exit 1; }', require]
  args:
    - {{ .setting }}
    - /etc/kibubu/{{ .name }}/config.toml
    - {{ quote $host }}
    - "{{ .server }}.host is {{ $host }}, but [settings.{{ .name }}.{{ .setting }}] in the plan does not name that host.
      Correct the plan, run `kibubu host make`, and update the secret {{ .name }}."
  terminationMessagePolicy: FallbackToLogsOnError
  volumeMounts: [{name: config, mountPath: /config, readOnly: true}]
  {{- include "kibubu.confined" . | nindent 2 }}
{{- end }}

{{/* The container that runs the `service`. */}}
{{- define "kibubu.container" -}}
- name: {{ .name }}
  image: {{ include "kibubu.image" . }}
  command: [python, -m, {{ .service.module }}, --config, /etc/kibubu/{{ .name }}/config.toml]
  ports:
    {{- range $name, $port := .service.ports }}
    - {name: {{ $name }}, containerPort: {{ $port }}}
    {{- end }}
  resources: {{ toJson (get .root.Values .name).resources }}
  {{- include "kibubu.envAndProbes" (merge (dict "probes" (include "kibubu.probes" . | fromYaml)) .) | nindent 2 }}
  {{- include "kibubu.confined" . | nindent 2 }}
  {{- include "kibubu.mounts" . | nindent 2 }}
{{- end }}

{{- define "kibubu.mounts" -}}
volumeMounts:
  - {name: config, mountPath: /config, readOnly: true}
  - {name: data, mountPath: /var/lib/kibubu}
  - {name: tmp, mountPath: /tmp}
{{- end }}

{{/* Takes the name of the secret with the bundle. Installed keys stay in memory. */}}
{{- define "kibubu.volumes" -}}
- {name: bundles, secret: {secretName: {{ . }}, defaultMode: 288}}  # 0440
- {name: config, emptyDir: {medium: Memory}}
- {name: tmp, emptyDir: {}}
{{- end }}

{{/* Takes a `storage` table of the values. */}}
{{- define "kibubu.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size }}}}
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* Takes an entry of services.yaml. */}}
{{- define "kibubu.servicePorts" -}}
ports:
  {{- range $name, $port := .ports }}
  - {name: {{ $name }}, port: {{ $port }}}
  {{- end }}
{{- end }}
