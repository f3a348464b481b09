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
---
# A pod that cannot be scheduled has no address. Prometheus drops its `up` series, so KibubuNodeDown does not fire.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: kibubu-pods, labels: {{ toJson .Values.prometheus.labels }}}
spec:
  groups:
    - name: kibubu-pods
      rules:
        - alert: KibubuNodeHasNoPod
          expr: count(count by (node) (up{job="node", namespace="{{ .Release.Namespace }}"})) < {{ .Values.node.count }}
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "A node has no running pod. Payments continue while a majority of the nodes is up."
            runbook: "Run `kubectl describe pod -l app=node`. Each node needs a machine of its own that can mount its volume."
{{- end }}
