# Tests of the group kibubu-jobs.
rule_files:
  - RULES
evaluation_interval: 1m
tests:
  - name: KibubuJobFails fires after one failure, and ends without another
    interval: 1m
    input_series:
      - {series: 'kibubu_job_failures_total{name="savings",node="n1"}', values: '0x4 1x30'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KibubuJobFails, exp_alerts: []}
      - eval_time: 6m
        alertname: KibubuJobFails
        exp_alerts:
          - exp_labels: {severity: critical, name: savings}
            exp_annotations:
              summary: "The background job savings has failed, or has set an item aside."
      - {eval_time: 25m, alertname: KibubuJobFails, exp_alerts: []}
  - name: KibubuJobPaused fires after an hour
    interval: 1m
    input_series:
      - {series: 'kibubu_job_paused{name="savings",node="n1"}', values: '1x70'}
    alert_rule_test:
      - {eval_time: 55m, alertname: KibubuJobPaused, exp_alerts: []}
      - eval_time: 65m
        alertname: KibubuJobPaused
        exp_alerts:
          - exp_labels: {severity: warning, name: savings}
            exp_annotations:
              summary: "The background job savings has been paused for an hour."
