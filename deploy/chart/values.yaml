# These values decide which pods run. Kibubu's own settings and secrets come from the plan's bundles.
# See docs/operate/hosts/containers.md.

image:
  registry: ""  # Required. It holds kibubu-node, kibubu-fraud and kibubu-edge.
  tag: ""  # The default is the chart's appVersion.
  pullSecrets: []  # Names of secrets.

# Your own servers. The plan has their URLs and passwords, and a pod does not start unless its bundle names this host.
# The network policies allow connections to these ports.
redis: {host: "", ports: [6379]}  # Required for more than one USSD edge.
postgresql: {host: "", ports: [5432]}  # Required for the console.

# Settings for every pod. Each workload below can have a `pod` table too, such as `node.pod.priorityClassName`.
# Its maps are merged into these, and its lists replace these.
pod:
  priorityClassName: ""  # The name of a PriorityClass that you have created.
  annotations: {}
  env: []  # Extra variables for the main container, such as {name: TZ, value: UTC}.
  # The backup jobs run kubectl with them, so a proxy variable needs NO_PROXY for the API server.
  nodeSelector: {}
  nodeAffinity: {}
  tolerations: []
  # Replicas prefer different zones. If true, a pod waits instead of unbalancing them, and needs a machine with a zone.
  requireZoneSpread: false
  # Timings of the probes `startup`, `liveness` and `readiness`, such as {startup: {failureThreshold: 360}}.
  # Each takes initialDelaySeconds, periodSeconds, timeoutSeconds and failureThreshold.
  # A workload ignores these shared timings for a probe that it lacks. The desk and the jobs have none.
  probes: {}

node:
  count: 3  # 3 or 5, as in the plan. It cannot change later.
  imageTag: ""  # Overrides image.tag, to upgrade the nodes first.
  storage: {size: 100Gi, className: ""}
  topologyKey: kubernetes.io/hostname  # No two nodes share a value of this label.
  resources: {requests: {cpu: "2", memory: 2Gi}}
  egress: []
  # True only for a cluster that was installed from deploy/kubernetes, where one StatefulSet has all nodes.
  singleStatefulSet: false

# Each service needs a host of the same name in the plan, unless its `replicas` is 0.
# `egress` lists NetworkPolicy rules for destinations outside Kibubu. The rule {} allows every destination, so replace
# it with your providers' addresses.
fraud:  # A node uses one sidecar at a time, and reconnects to another when that one stops.
  replicas: 2
  resources: {requests: {cpu: "1", memory: 512Mi}}
  egress: []
edge:  # The USSD edge.
  replicas: 2
  resources: {requests: {cpu: "1", memory: 256Mi}}
  egress: []
sms:  # The SMS outbox. Further replicas are standbys.
  replicas: 1
  storage: {size: 10Gi, className: ""}
  resources: {requests: {cpu: 250m, memory: 256Mi}}
  egress: [{}]
api:  # The API edge.
  replicas: 2
  resources: {requests: {cpu: 500m, memory: 256Mi}}
  egress: [{}]
connectors:
  replicas: 1  # Keep 1 for an FSPIOP partner, whose connectors would each need an address of their own.
  inboundPorts: []  # The port of each `partners.NAME.inbound.listen` in the plan.
  resources: {requests: {cpu: 250m, memory: 256Mi}}
  egress: [{}]
review:  # The console, which also runs compliance monitoring.
  replicas: 2
  resources: {requests: {cpu: 500m, memory: 512Mi}}
  egress: [{}]
smpp:  # The SMPP bridge for USSD.
  replicas: 0
  resources: {requests: {cpu: 250m, memory: 256Mi}}
  egress: [{}]

desk: {pod: {}}  # The pod in which you run `kibubu`.

backup:  # Its `pod` table is for the jobs. Its `pod.env` also reaches the `backup` container of each node.
  enabled: true
  hours: "*"  # The hour field of the cron schedules. The nodes take turns within the hour.
  secret: backup  # The variables of backup.env.
  consoleSecret: console-backup  # The same for the console's own repository.
  storage: {size: 250Gi, className: ""}  # Work space for each node: 2.5 times the ledger's size.
  kubectlImage: registry.k8s.io/kubectl:v1.34.3
  egress: [{ports: [{port: 443}]}]  # How the pods reach the repositories.

# Stops all services, and keeps only the containers in which you restore backups.
restoreMode: false

networkPolicy:
  enabled: true
  # Who may call the USSD edge, the API edge, the console and the connectors.
  publicFrom: [{namespaceSelector: {matchLabels: {kibubu-ingress: "true"}}}]
  # Who may read metrics.
  metricsFrom: [{namespaceSelector: {matchLabels: {kibubu-metrics: "true"}}}]
  # Applications outside this release that may call the nodes with the client library.
  clientsFrom: []

prometheus:  # Needs the Prometheus Operator.
  enabled: true
  labels: {}  # The labels by which your Prometheus selects PodMonitors and PrometheusRules.
