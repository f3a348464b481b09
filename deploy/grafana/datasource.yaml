apiVersion: 1
datasources:
  - {name: Kibubu, type: prometheus, access: proxy, url: "http://prometheus:9090", isDefault: true}
