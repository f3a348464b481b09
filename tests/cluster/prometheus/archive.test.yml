# The alert of the archive.
rule_files:
  - RULES
tests:
  - name: only the node with a problem is named
    interval: 1m
    input_series:
      - {series: 'kibubu_archive_problems{node="n1"}', values: '0x5'}
      - {series: 'kibubu_archive_problems{node="n2"}', values: '0 0 2x3'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KibubuArchiveNeedsRepair}
      - eval_time: 4m
        alertname: KibubuArchiveNeedsRepair
        exp_alerts:
          - exp_labels: {severity: critical, node: n2}
            exp_annotations:
              summary: "On node n2, an archive file is missing, damaged or from another ledger, or archiving fails."
