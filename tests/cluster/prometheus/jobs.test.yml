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
  - name: KibubuDailyRunLate fires for a stalled run, but not for a former leader's last value
    interval: 1m
    input_series:
      - {series: 'kibubu_job_due_timestamp_seconds{name="savings",currency="KES",node="n1"}', values: '0x200'}
      - {series: 'kibubu_job_due_timestamp_seconds{name="overdraft",currency="KES",node="n2"}', values: '0x200'}
      - {series: 'kibubu_job_due_timestamp_seconds{name="overdraft",currency="KES",node="n1"}', values: '86400x200'}
    alert_rule_test:
      - {eval_time: 180m, alertname: KibubuDailyRunLate, exp_alerts: []}
      - eval_time: 195m
        alertname: KibubuDailyRunLate
        exp_alerts:
          - exp_labels: {severity: critical, name: savings, currency: KES}
            exp_annotations:
              summary: "The daily run of savings in KES has not finished after three hours."
  - name: KibubuLenderFundsLow fires below the highest limit
    interval: 1m
    input_series:
      - {series: 'kibubu_overdraft_funds_minor{currency="KES",node="n1"}', values: '500x15 499x15'}
      - {series: 'kibubu_overdraft_limit_max_minor{currency="KES",node="n1"}', values: '500x31'}
    alert_rule_test:
      - {eval_time: 15m, alertname: KibubuLenderFundsLow, exp_alerts: []}
      - eval_time: 30m
        alertname: KibubuLenderFundsLow
        exp_alerts:
          - exp_labels: {severity: warning, currency: KES}
            exp_annotations:
              summary: "The lender in KES is frozen, or cannot pay one draw of the highest limit."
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
