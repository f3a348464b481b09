{{- /* Refuses values that cannot work together. values.schema.json checks names and types. */}}
{{- $problems := list }}
{{- if not (regexMatch "^[a-z0-9][a-z0-9.-]*(:[0-9]+)?(/[a-z0-9._-]+)*$" .Values.image.registry) }}
  {{- $problems = append $problems "image.registry: must name the registry to which you pushed the images, such as registry.example.org/payments" }}
{{- end }}
{{- range $name := list "redis" "postgresql" }}
  {{- $server := get $.Values $name }}
  {{- if not (regexMatch "^[A-Za-z0-9._-]*$" $server.host) }}
    {{- $problems = append $problems (printf "%s.host: must be a host name or an IPv4 address; the URL and the password belong in the plan" $name) }}
  {{- else if and $server.host (not $server.ports) }}
    {{- $problems = append $problems (printf "%s.ports: must list at least one port" $name) }}
  {{- end }}
{{- end }}
{{- if and (gt (int .Values.edge.replicas) 1) (not .Values.redis.host) }}
  {{- $problems = append $problems "redis.host: is required for more than one USSD edge, because the edges must share their sessions; name your Redis, or set edge.replicas to 1" }}
{{- end }}
{{- if and .Values.review.replicas (not .Values.postgresql.host) }}
  {{- $problems = append $problems "postgresql.host: is required for the console, whose pods keep no data; name your PostgreSQL, or set review.replicas to 0" }}
{{- end }}
{{- if and .Values.smpp.replicas (not .Values.edge.replicas) }}
  {{- $problems = append $problems "edge.replicas: must be at least 1, because the SMPP bridge calls the USSD edge" }}
{{- end }}
{{- range .Values.connectors.inboundPorts }}
  {{- if or (lt (int .) 1024) (has (float64 .) (values ($.Files.Get "services.yaml" | fromYaml).connectors.ports)) }}
    {{- $problems = append $problems (printf "connectors.inboundPorts: %d is below 1024, or is one of the connector's own ports" (int .)) }}
  {{- end }}
{{- end }}
{{- $services := .Files.Get "services.yaml" | fromYaml }}
{{- range $name := concat (keys $services | sortAlpha) (list "backup" "desk") }}
  {{- $probes := dict }}
  {{- with get $services $name }}{{ $probes = include "kibubu.probes" (dict "name" $name "service" .) | fromYaml }}{{ end }}
  {{- range $kind, $_ := dig "pod" "probes" dict (get $.Values $name | default dict) }}
    {{- if not (hasKey $probes $kind) }}
      {{- $problems = append $problems (printf "%s.pod.probes.%s: these pods have no such probe" $name $kind) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $hour := "([01]?[0-9]|2[0-3])" }}
{{- if not (regexMatch (printf "^(\\*(/([1-9]|1[0-2]))?|%s(,%s)*)$" $hour $hour) .Values.backup.hours) }}
  {{- $problems = append $problems "backup.hours: must be \"*\", a step such as \"*/2\", or a list of hours such as \"1,13\"" }}
{{- end }}
{{- if eq .Values.backup.secret .Values.backup.consoleSecret }}
  {{- $problems = append $problems "backup.consoleSecret: must differ from backup.secret, so that the console cannot read the ledger's backups" }}
{{- end }}
{{- if and .Values.restoreMode (not .Values.backup.enabled) }}
  {{- $problems = append $problems "restoreMode: needs backup.enabled" }}
{{- end }}
{{- if and .Values.prometheus.enabled (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) }}
  {{- $problems = append $problems "prometheus.enabled: the Prometheus Operator is not installed; install it, or set this to false. For `helm template`, pass --api-versions monitoring.coreos.com/v1" }}
{{- end }}

{{- /*
Another layout or count would replace the nodes by empty ones. The volume claims outlive `helm uninstall`, so they count
too. `lookup` finds nothing in `helm template`.
*/}}
{{- $namespace := .Release.Namespace }}
{{- $claim := "PersistentVolumeClaim" }}
{{- $single := or (lookup "apps/v1" "StatefulSet" $namespace "node") (lookup "v1" $claim $namespace "data-node-0") }}
{{- $separate := or (lookup "apps/v1" "StatefulSet" $namespace "node-0") (lookup "v1" $claim $namespace "data-node-0-0") }}
{{- if or $single $separate }}
  {{- if ne (not $separate) .Values.node.singleStatefulSet }}
    {{- $problems = append $problems (printf "node.singleStatefulSet: must be %t for the nodes in this namespace, or they would lose their volumes" (not $separate)) }}
  {{- end }}
  {{- $fifth := or (lookup "v1" "Service" $namespace "node-4") (lookup "v1" $claim $namespace (ternary "data-node-4" "data-node-4-0" (not $separate))) }}
  {{- $count := ternary 3 5 (not $fifth) }}
  {{- if ne $count (int .Values.node.count) }}
    {{- $problems = append $problems (printf "node.count: must be %d, because the number of a cluster's nodes cannot change" $count) }}
  {{- end }}
{{- end }}

{{- if $problems }}
  {{- fail (printf "these values cannot work:\n- %s" (join "\n- " $problems)) }}
{{- end }}
