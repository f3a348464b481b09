# Adds hourly backups to the nodes of compose.yaml: docs/operate/hosts/containers.md.
# A backup runs inside its node's container, because LMDB's lock file identifies readers by their process IDs.
x-backups: &backups
  env_file: ["${KIBUBU_PLAN:?the folder of the plan}/backup.env"]
  entrypoint:
    - sh
    - -c
    - |
      sleep 300 && while :; do
        nice python -m node.backups --config /etc/kibubu/node/config.toml --work /backup store &
        sleep 3600 && wait
      done &
      exec "$$@"
    - with-backups

services:
  node-0: {<<: *backups, volumes: ["node-0-backup:/backup"]}
  node-1: {<<: *backups, volumes: ["node-1-backup:/backup"]}
  node-2: {<<: *backups, volumes: ["node-2-backup:/backup"]}

volumes:
  node-0-backup:
  node-1-backup:
  node-2-backup:
