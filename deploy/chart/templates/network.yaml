{{- /* Network policies. The first isolates Kibubu's pods, and the others allow what each service needs. */}}
{{- if .Values.networkPolicy.enabled }}
{{- $services := include "kibubu.services" . | fromYaml }}
{{- $policy := .Values.networkPolicy }}
{{- $kibubu := dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/part-of" "kibubu")) }}
{{- /* The pods that may call each port, by SERVICE/PORT. Nodes read each other's metrics to check their readiness. */}}
{{- $callers := dict
  "node/api" (list "node" "edge" "sms" "api" "connectors" "review" "desk")
  "node/peer" (list "node")
  "fraud/grpc" (list "node" "desk")
  "edge/http" (list "smpp")
}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: kibubu}
spec:
  podSelector: {{ toJson $kibubu.podSelector }}
  policyTypes: [Ingress, Egress]
  egress:
    - to: [{{ toJson $kibubu }}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]

{{- range $name, $service := $services }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ $name }}}
spec:
  podSelector: {matchLabels: {app: {{ $name }}}}
  policyTypes: [Ingress, Egress]
  ingress:
    {{- range $portName, $port := $service.ports }}
    {{- $key := printf "%s/%s" $name $portName }}
    {{- $from := list }}
    {{- range ternary (list "node" "review" "desk") (get $callers $key | default list) (eq $portName "metrics") }}
      {{- $from = append $from (dict "podSelector" (dict "matchLabels" (dict "app" .))) }}
    {{- end }}
    {{- if eq $portName "metrics" }}{{ $from = concat $from $policy.metricsFrom }}{{ end }}
    {{- if eq $key "node/api" }}{{ $from = concat $from $policy.clientsFrom }}{{ end }}
    {{- if has $portName ($service.public | default list) }}{{ $from = concat $from $policy.publicFrom }}{{ end }}
    {{- if $from }}{{/* An empty list would allow everybody. */}}
    - {ports: [{port: {{ $port }}}], from: {{ toJson $from }}}
    {{- end }}
    {{- end }}
  {{- $egress := (get $.Values $name).egress }}
  {{- if and (eq $name "node") $.Values.backup.enabled }}{{ $egress = concat $egress $.Values.backup.egress }}{{ end }}
  {{- if eq $name "edge" }}{{ $egress = concat $egress (include "kibubu.toServer" $.Values.redis | fromYamlArray) }}{{ end }}
  {{- if eq $name "review" }}{{ $egress = concat $egress (include "kibubu.toServer" $.Values.postgresql | fromYamlArray) }}{{ end }}
  egress: {{ toJson ($egress | default list) }}
{{- end }}

{{- if .Values.backup.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: backup}
spec:
  podSelector: {matchLabels: {app: backup}}
  policyTypes: [Egress]
  egress: [{}]  # To the Kubernetes API, whose address and port differ between clusters.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: console-backup}
spec:
  podSelector: {matchLabels: {app: console-backup}}
  policyTypes: [Egress]
  egress: {{ toJson (concat .Values.backup.egress (include "kibubu.toServer" .Values.postgresql | fromYamlArray) | default list) }}
{{- end }}
{{- end }}

{{- /* The egress rules for Redis or PostgreSQL. A network policy cannot name a host, so they name only the ports. */}}
{{- define "kibubu.toServer" -}}
[{{ if .host }}{ports: [{{ range .ports }}{port: {{ . }}}, {{ end }}]}{{ end }}]
{{- end }}
