apiVersion: 1
providers:
  - {name: Kibubu, type: file, options: {path: /etc/grafana/kibubu}}
