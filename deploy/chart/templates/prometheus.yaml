{{- if .Values.prometheus.enabled }}
{{- range $name, $service := include "kibubu.services" . | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: {{ $name }}, labels: {{ toJson $.Values.prometheus.labels }}}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  podMetricsEndpoints:
    - port: metrics
      interval: 5s
      relabelings:  # The alert rules select by `job`, and group the ledger nodes by `node`.
        - {action: replace, targetLabel: job, replacement: {{ $service.job }}}
        {{- if eq $name "node" }}
        - {action: replace, targetLabel: node, sourceLabels: [__meta_kubernetes_pod_name], regex: "(node-[0-9])(-0)?", replacement: "$1"}
        {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: kibubu, labels: {{ toJson .Values.prometheus.labels }}}
spec: {{- .Files.Get "kibubu.rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
