# Of the group kibubu-callbacks.
rule_files:
  - RULES
evaluation_interval: 1m
tests:
  - name: one business's dead receiver is not the operator's matter
    interval: 1m
    input_series:
      - {series: 'kibubu_callback_queue_length{node="n1"}', values: '500x20'}
      - {series: 'kibubu_callback_claims_total{node="n1"}', values: '0+30x20'}
      - {series: 'kibubu_callbacks_ended_total{node="n1",state="delivered"}', values: '0+50x20'}
      - {series: 'kibubu_validations_total{node="n1",outcome="no_verdict"}', values: '0+5x20'}
      - {series: 'kibubu_api_callbacks_total{instance="a",outcome="delivered"}', values: '0+50x20'}
      - {series: 'kibubu_api_callbacks_total{instance="a",outcome="no_answer"}', values: '0+50x20'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 20m, exp_samples: []}
  - name: no edge asks, one reaches nobody and cannot render, and deliveries are given up
    interval: 1m
    input_series:
      - {series: 'kibubu_callback_queue_length{node="n1"}', values: '5x20'}
      - {series: 'kibubu_callback_claims_total{node="n1"}', values: '7x20'}
      - {series: 'kibubu_callbacks_ended_total{node="n1",state="failed"}', values: '0+10x20'}
      - {series: 'kibubu_validations_total{node="n1",outcome="no_edge"}', values: '0+1x20'}
      - {series: 'kibubu_api_callbacks_total{instance="a",outcome="no_answer"}', values: '0+50x20'}
      - {series: 'kibubu_api_callbacks_total{instance="a",dialect="unknown",outcome="not_rendered"}', values: '0+1x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: KibubuCallbacksWithoutEdge
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: >-
                Callbacks are queued but no API edge is sending them, so businesses are not notified of their
                payments.
      - eval_time: 20m
        alertname: KibubuValidationsWithoutEdge
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: >-
                No API edge was available to ask businesses to validate payments, so each business's default decision
                was used.
      - eval_time: 20m
        alertname: KibubuCallbacksReachNobody
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "This API edge gets no response from any callback URL."
      - eval_time: 20m
        alertname: KibubuCallbacksNotRendered
        exp_alerts:
          - exp_labels: {severity: warning, dialect: unknown}
            exp_annotations:
              summary: "An API edge cannot build the callbacks of a dialect."
      - eval_time: 20m
        alertname: KibubuCallbacksGivenUp
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Many callbacks failed permanently after three days of retries."
