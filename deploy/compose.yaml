# The whole platform on one machine: docs/operate/hosts/containers.md. The nodes, the fraud sidecar, the USSD edge,
# Prometheus and Grafana always start. Each other service has a profile, and the profile `all` starts them all
# except the SMPP bridge. compose.backups.yaml adds the ledger's backups.
name: kibubu

x-confined: &confined
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {nofile: 65536, core: 0}
  pull_policy: never  # a registry may have unrelated images with these names
  restart: unless-stopped
  stop_grace_period: 60s

x-node: &node
  <<: *confined
  image: kibubu-node:0.4.0
  command: [python, -m, node, --config, /etc/kibubu/node/config.toml]
  healthcheck:
    test: [CMD, python, -m, cluster.host.ready]
    interval: 10s
    timeout: 10s
    start_period: 5m

services:
  node-0:
    <<: *node
    build: {context: .., dockerfile: deploy/Dockerfile, args: {EXTRAS: node}}
    volumes: ["node-0-config:/config", "node-0-data:/var/lib/kibubu"]
  node-1:
    <<: *node
    volumes: ["node-1-config:/config", "node-1-data:/var/lib/kibubu"]
  node-2:
    <<: *node
    volumes: ["node-2-config:/config", "node-2-data:/var/lib/kibubu"]

  fraud:
    <<: *confined
    image: kibubu-fraud:0.4.0
    build: {context: .., dockerfile: deploy/Dockerfile, args: {EXTRAS: "fraud,pdf"}}
    command: [python, -m, fraud.serve, --config, /etc/kibubu/fraud/config.toml]
    volumes: ["fraud-config:/config", "fraud-data:/var/lib/kibubu"]

  edge:
    <<: *confined
    image: kibubu-edge:0.4.0
    build: {context: .., dockerfile: deploy/Dockerfile, args: {EXTRAS: edge}}
    command: [python, -m, ussd_edge, --config, /etc/kibubu/edge/config.toml]
    volumes: ["edge-config:/config"]
    ports: ["127.0.0.1:7151:7151"]
    healthcheck:
      test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:7151/healthz')"]
      interval: 10s

  sms:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [all, sms]
    command: [python, -m, ussd_edge.sms, --config, /etc/kibubu/sms/config.toml]
    volumes: ["sms-config:/config", "sms-data:/var/lib/kibubu"]

  api:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [all, api]
    command: [python, -m, api_edge, --config, /etc/kibubu/api/config.toml]
    volumes: ["api-config:/config"]
    ports: ["127.0.0.1:7181:7181"]

  connectors:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [all, connectors]
    command: [python, -m, connectors, --config, /etc/kibubu/connectors/config.toml]
    volumes: ["connectors-config:/config"]
    ports: ["127.0.0.1:7145:7145"]

  # Only for a mobile operator that delivers USSD over SMPP (plan-smpp.toml).
  smpp:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [smpp]
    command: [python, -m, ussd_edge.smpp, --config, /etc/kibubu/smpp/config.toml]
    volumes: ["smpp-config:/config"]

  # The console, which also runs compliance monitoring.
  review:
    <<: *confined
    image: kibubu-fraud:0.4.0
    profiles: [all, review]
    command: [python, -m, console, --config, /etc/kibubu/review/config.toml]
    volumes: ["review-config:/config", "review-data:/var/lib/kibubu"]
    ports: ["127.0.0.1:7171:7171"]

  console-backup:
    <<: *confined
    image: kibubu-fraud:0.4.0
    profiles: [all, console-backup]
    env_file: ["${KIBUBU_PLAN:?the folder of the plan}/console-backup.env"]
    entrypoint: [sh, -c, 'sleep 300; while :; do nice "$$@" & sleep 3600; wait; done', hourly]
    command: [python, -m, console.maintenance, --config, /etc/kibubu/review/config.toml, store]
    volumes: ["review-config:/config:ro", "review-data:/var/lib/kibubu"]

  # The `kibubu` command within the cluster's network. Only `docker compose run desk ...` starts it.
  desk:
    <<: *confined
    image: kibubu-node:0.4.0
    profiles: [desk]
    restart: "no"
    user: ${KIBUBU_USER:?the owner of the plan, as UID:GID}
    working_dir: /plan
    environment: {KIBUBU_CLUSTER: /plan/cluster.toml, HOME: /tmp}
    volumes: ["${KIBUBU_PLAN:?the folder of the plan}:/plan"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    volumes: ["${KIBUBU_PLAN:?the folder of the plan}/prometheus:/etc/prometheus:ro", "prometheus:/prometheus"]
    ports: ["127.0.0.1:7190:9090"]

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:  # allows anonymous viewing from this machine, and disables the default login
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"
    volumes:
      - ./grafana/datasource.yaml:/etc/grafana/provisioning/datasources/kibubu.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/kibubu.yaml:ro
      - ../cluster/grafana/kibubu.json:/etc/grafana/kibubu/kibubu.json:ro
    ports: ["127.0.0.1:3000:3000"]

volumes:
  node-0-config:
  node-0-data:
  node-1-config:
  node-1-data:
  node-2-config:
  node-2-data:
  fraud-config:
  fraud-data:
  edge-config:
  sms-config:
  sms-data:
  api-config:
  connectors-config:
  smpp-config:
  review-config:
  review-data:
  prometheus:
