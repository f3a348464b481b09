# Of the group kibubu-days: the same hour a week ago, disks that fill, backups that are not taken.
rule_files:
  - RULES
evaluation_interval: 30m
tests:
  - name: a healthy cluster is quiet, and so is a young one whose disk has just taken much
    interval: 5m
    input_series:
      - {series: 'kibubu_payments_total{node="n1",kind="send_money",outcome="ok"}', values: '0+900x2100'}
      # 1 TB, and 3 GB a day: enough for a year
      - {series: 'kibubu_storage_free_bytes{node="n1",where="disk"}', values: '1000000000000-10000000x2100'}
      - {series: 'kibubu_storage_free_bytes{node="n1",where="journal"}', values: '30000000-30000x900 5000000x1200'}
      - {series: 'kibubu_storage_free_bytes{node="n2",where="disk"}', values: '_x2000 1000000000000-20000000000x40'}
      - {series: 'kibubu_backup_timestamp_seconds{node="n1"}', values: '0+300x2100'}
      - {series: 'kibubu_backup_timestamp_seconds{node="n2"}', values: '0x2100'}
    alert_rule_test:
      - {eval_time: 170h, alertname: KibubuPaymentsFall}
      - {eval_time: 170h, alertname: KibubuRoomEnds}
      - {eval_time: 170h, alertname: KibubuNoBackup}

  - name: every trouble has its alert
    interval: 5m
    input_series:
      # In the last hours nothing succeeds any more.
      - {series: 'kibubu_payments_total{node="n1",kind="send_money",outcome="ok"}', values: '0+900x2010 1809000x60'}
      # 100 GB, and 10 a day
      - {series: 'kibubu_storage_free_bytes{node="n1",where="disk"}', values: '100000000000-34000000x2100'}
      - {series: 'kibubu_backup_timestamp_seconds{node="n1"}', values: '0x2100'}
    alert_rule_test:
      - {eval_time: 168h, alertname: KibubuPaymentsFall}
      - eval_time: 170h
        alertname: KibubuPaymentsFall
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Far fewer payments succeed than at the same time a week ago."
      - {eval_time: 20h, alertname: KibubuRoomEnds}
      - eval_time: 72h
        alertname: KibubuRoomEnds
        exp_alerts:
          - exp_labels: {severity: warning, node: n1, where: disk}
            exp_annotations:
              summary: "The disk space of node n1 will run out within two weeks, and the node will then refuse payments."
      - {eval_time: 40h, alertname: KibubuNoBackup}
      - eval_time: 50h
        alertname: KibubuNoBackup
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The ledger has no backup from the last two days."}

  - name: SIM swaps stop arriving, and cooling-off is then turned off
    interval: 5m
    input_series:
      - {series: 'kibubu_sim_swaps_total{node="n1"}', values: '0+1x120 120x400'}
      - {series: 'kibubu_protection_swap_allowance_minor{node="n1",currency="KES"}', values: '200000x450 0x70'}
    alert_rule_test:
      - {eval_time: 33h, alertname: KibubuNoSimSwaps}
      - eval_time: 35h
        alertname: KibubuNoSimSwaps
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "No SIM swap has been recorded for a day, so cooling-off after a swap protects nobody."
      - {eval_time: 40h, alertname: KibubuNoSimSwaps}

  - name: hourly copies, then an idle night, then payments whose copies fail
    interval: 5m
    input_series:
      - {series: 'kibubu_raft_applied_position{node="n1"}', values: '10+10x60 610x95 620+10x60'}
      - {series: 'kibubu_backup_checked_position{node="n1"}', values: '0+10x60 610x160'}
      - {series: 'kibubu_backup_checked_timestamp_seconds{node="n1"}', values: '0+300x60 18000x160'}
      - {series: 'kibubu_backup_checked_timestamp_seconds{node="n2"}', values: '0x220'}
    alert_rule_test:
      - {eval_time: 5h, alertname: KibubuBackupIsOld}
      - {eval_time: 14h, alertname: KibubuBackupIsOld}
      - eval_time: 16h
        alertname: KibubuBackupIsOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The newest verified backup is more than three hours old."

  - name: the console's backups stop
    interval: 5m
    input_series:
      - {series: kibubu_review_backup_timestamp_seconds, values: '3600x60'}
    alert_rule_test:
      - {eval_time: 230m, alertname: KibubuConsoleBackupIsOld}
      - eval_time: 5h
        alertname: KibubuConsoleBackupIsOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The backups of the console's audit log and cases have not succeeded for three hours, or their repository is damaged."}

  - name: no backup has ever succeeded
    interval: 5m
    input_series:
      - {series: 'kibubu_raft_applied_position{node="n1"}', values: '10x48'}
      - {series: 'kibubu_backup_checked_position{node="n1"}', values: '0x48'}
      - {series: 'kibubu_backup_checked_timestamp_seconds{node="n1"}', values: '0x48'}
      - {series: kibubu_review_backup_timestamp_seconds, values: '0x48'}
    alert_rule_test:
      - eval_time: 4h
        alertname: KibubuBackupIsOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The newest verified backup is more than three hours old."}
      - eval_time: 4h
        alertname: KibubuConsoleBackupIsOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The backups of the console's audit log and cases have not succeeded for three hours, or their repository is damaged."}

  - name: one node's backup fails twice, and another's keeps failing
    interval: 5m
    input_series:
      - {series: 'kibubu_backup_failed{node="n1"}', values: '1x24 0x24'}
      - {series: 'kibubu_backup_failed{node="n2"}', values: '1x48'}
    alert_rule_test:
      - {eval_time: 2h, alertname: KibubuBackupFails}
      - eval_time: 4h
        alertname: KibubuBackupFails
        exp_alerts:
          - exp_labels: {severity: warning, node: n2}
            exp_annotations: {summary: "The scheduled backups of node n2 have ended with an error for three hours."}

  - name: the backup store is damaged, and service discovery loses the only USSD edge
    interval: 5m
    input_series:
      - {series: 'kibubu_backup_store_damaged{node="n1"}', values: '0x24 1x24'}
      - {series: 'up{job="ussd_edge",instance="a"}', values: '1x24 stale'}
      - {series: 'up{job="fraud",instance="a"}', values: '1x24 stale'}
      - {series: 'up{job="fraud",instance="b"}', values: '_x24 1x24'}
    alert_rule_test:
      - {eval_time: 1h, alertname: KibubuBackupStoreDamaged}
      - {eval_time: 1h, alertname: KibubuServiceHasNoTarget}
      - eval_time: 4h
        alertname: KibubuBackupStoreDamaged
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "The backup repository contains unreadable backups, and new backups may fail."}
      - eval_time: 4h
        alertname: KibubuServiceHasNoTarget
        exp_alerts:
          - exp_labels: {severity: critical, job: ussd_edge}
            exp_annotations: {summary: "Prometheus no longer finds any process of the job ussd_edge."}
