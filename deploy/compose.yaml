# The whole platform on one machine: docs/operate/hosts/containers.md. The nodes, the fraud sidecar, the USSD edge,
# Prometheus and Grafana always start. Each other service has a profile, and the profile `all` starts them all
# except the SMPP bridge. compose.backups.yaml adds the ledger's backups.
name: kibubu

x-service: &service
  restart: unless-stopped
  logging: {driver: json-file, options: {max-size: 50m, max-file: "5"}}

# The health checks are the probes of the Helm chart. They run every 30 seconds, and restart nothing.
x-check: &check {interval: 30s, timeout: 10s, start_period: 5m}

x-confined: &confined
  <<: *service
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {nofile: 65536, core: 0}
  pull_policy: never  # a registry may have unrelated images with these names
  stop_grace_period: 60s

x-node: &node
  <<: *confined
  image: kibubu-node:0.4.0
  command: [python, -m, node, --config, /etc/kibubu/node/config.toml]
  healthcheck: {<<: *check, test: [CMD, python, -m, cluster.host.ready]}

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
    healthcheck: {<<: *check, test: [CMD-SHELL, "bash -c ': > /dev/tcp/127.0.0.1/7141'"]}

  edge:
    <<: *confined
    image: kibubu-edge:0.4.0
    build: {context: .., dockerfile: deploy/Dockerfile, args: {EXTRAS: edge}}
    command: [python, -m, ussd_edge, --config, /etc/kibubu/edge/config.toml]
    volumes: ["edge-config:/config"]
    ports: ["127.0.0.1:7151:7151"]
    healthcheck: {<<: *check, test: [CMD, curl, -fsSo/dev/null, "127.0.0.1:7151/livez"]}

  sms:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [all, sms]
    command: [python, -m, ussd_edge.sms, --config, /etc/kibubu/sms/config.toml]
    volumes: ["sms-config:/config", "sms-data:/var/lib/kibubu"]
    healthcheck: {<<: *check, test: [CMD, curl, -fsSo/dev/null, "127.0.0.1:7163/metrics"]}

  api:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [all, api]
    command: [python, -m, api_edge, --config, /etc/kibubu/api/config.toml]
    volumes: ["api-config:/config"]
    ports: ["127.0.0.1:7181:7181"]
    healthcheck: {<<: *check, test: [CMD, curl, -fsSo/dev/null, "127.0.0.1:7181/livez"]}

  connectors:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [all, connectors]
    command: [python, -m, connectors, --config, /etc/kibubu/connectors/config.toml]
    volumes: ["connectors-config:/config"]
    ports: ["127.0.0.1:7145:7145"]
    healthcheck: {<<: *check, test: [CMD, curl, -fsSo/dev/null, "127.0.0.1:7146/metrics"]}

  # Only for a mobile operator that delivers USSD over SMPP (plan-smpp.toml).
  smpp:
    <<: *confined
    image: kibubu-edge:0.4.0
    profiles: [smpp]
    command: [python, -m, ussd_edge.smpp, --config, /etc/kibubu/smpp/config.toml]
    volumes: ["smpp-config:/config"]
    healthcheck: {<<: *check, test: [CMD, curl, -fsSo/dev/null, "127.0.0.1:7193/metrics"]}

  # The console, which also runs compliance monitoring.
  review:
    <<: *confined
    image: kibubu-fraud:0.4.0
    profiles: [all, review]
    command: [python, -m, console, --config, /etc/kibubu/review/config.toml]
    volumes: ["review-config:/config", "review-data:/var/lib/kibubu"]
    ports: ["127.0.0.1:7171:7171"]
    healthcheck: {<<: *check, test: [CMD, curl, -fsSo/dev/null, "-HHost:0.0.0.0:7171", "127.0.0.1:7171/healthz"]}

  console-backup:
    <<: *confined
    image: kibubu-fraud:0.4.0
    profiles: [all, console-backup]
    env_file: ["${KIBUBU_PLAN:?the folder of the plan}/console-backup.env"]
    entrypoint:
      - sh
      - -c
      - 'sleep 300; while :; do { nice "$$@" && rm -f /tmp/failed || touch /tmp/failed; } & sleep 3600; wait; done'
      - hourly
    command: [python, -m, console.maintenance, --config, /etc/kibubu/review/config.toml, store]
    volumes: ["review-config:/config:ro", "review-data:/var/lib/kibubu"]
    healthcheck: {<<: *check, test: [CMD, test, "!", -e, /tmp/failed]}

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
    <<: *service
    image: prom/prometheus:v3.5.0
    volumes: ["${KIBUBU_PLAN:?the folder of the plan}/prometheus:/etc/prometheus:ro", "prometheus:/prometheus"]
    ports: ["127.0.0.1:7190:9090"]
    healthcheck: {<<: *check, test: [CMD, wget, -qO/dev/null, "http://127.0.0.1:9090/-/ready"]}

  grafana:
    <<: *service
    image: grafana/grafana:12.1.0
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
    healthcheck: {<<: *check, test: [CMD, wget, -qO/dev/null, "http://127.0.0.1:3000/api/health"]}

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
