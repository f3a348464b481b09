# The alerts of certificates and keys that are replaced.
rule_files:
  - RULES
tests:
  - name: files that are not taken up, and an edge's own certificate
    interval: 1m
    input_series:
      - {series: 'kibubu_file_refused{instance="a",setting="tls"}', values: '1 1 1'}
      - {series: 'kibubu_file_refused{instance="b",setting="tls"}', values: '0 0 1'}
      - {series: 'kibubu_https_expires_timestamp_seconds{instance="a"}', values: '1200000x2'}
      - {series: 'kibubu_https_expires_timestamp_seconds{instance="b"}', values: '1300000x2'}
    alert_rule_test:
      - eval_time: 2m
        alertname: KibubuFileRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, setting: tls}
            exp_annotations:
              summary: "a rejected its new tls files and still uses the previous ones."
      - eval_time: 2m
        alertname: KibubuHttpsCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "The HTTPS certificate of a expires within two weeks."
