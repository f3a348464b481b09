# Of the group kibubu-api: what businesses meet at the edges.
rule_files:
  - RULES
evaluation_interval: 30s
tests:
  - name: quiet while only the callers err, loud from the fifteenth minute on
    interval: 15s
    input_series:
      - {series: 'kibubu_api_requests_total{dialect="one",outcome="ok"}', values: '0+100x120'}
      - {series: 'kibubu_api_requests_total{dialect="one",outcome="invalid"}', values: '0+50x120'}
      - {series: 'kibubu_api_requests_total{dialect="one",outcome="unknown_outcome"}', values: '0+1x59 60+20x60'}
      - {series: 'kibubu_api_requests_total{dialect="two",outcome="unauthenticated"}', values: '0+10x59 600+90x60'}
      - {series: 'kibubu_api_request_seconds_bucket{dialect="one",le="1.0"}', values: '0+100x59 6000+95x60'}
      - {series: 'kibubu_api_request_seconds_bucket{dialect="one",le="2.5"}', values: '0+100x120'}
      - {series: 'kibubu_api_request_seconds_bucket{dialect="one",le="+Inf"}', values: '0+100x120'}
    alert_rule_test:
      - {eval_time: 14m, alertname: KibubuApiFails}
      - {eval_time: 14m, alertname: KibubuApiSlow}
      - {eval_time: 14m, alertname: KibubuApiWrongCredentials}
      - eval_time: 29m
        alertname: KibubuApiFails
        exp_alerts:
          - exp_labels: {severity: critical, dialect: one}
            exp_annotations: {summary: "More than 2% of one API requests fail for a reason on the operator's side."}
      - eval_time: 29m
        alertname: KibubuApiSlow
        exp_alerts:
          - exp_labels: {severity: warning, dialect: one}
            exp_annotations: {summary: "The slowest 1% of one API requests take longer than a second."}
      - eval_time: 29m
        alertname: KibubuApiWrongCredentials
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: >-
                Many API requests have wrong credentials. Somebody may be guessing, or a business may be using an old
                secret.
