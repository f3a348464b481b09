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

{{/* Takes the chart's root. */}}
{{- define "kibubu.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: [{{ range . }}{name: {{ quote . }}}, {{ end }}]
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

{{/* The container that runs the `service`, without its probes. */}}
{{- define "kibubu.container" -}}
- name: {{ .name }}
  image: {{ include "kibubu.image" . }}
  command: [python, -m, {{ .service.module }}, --config, /etc/kibubu/{{ .name }}/config.toml]
  ports:
    {{- range $name, $port := .service.ports }}
    - {name: {{ $name }}, containerPort: {{ $port }}}
    {{- end }}
  resources: {{ toJson (get .root.Values .name).resources }}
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
