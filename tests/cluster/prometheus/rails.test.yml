# Tests of the group kibubu-rails.
rule_files:
  - RULES
evaluation_interval: 1m
tests:
  - name: KibubuConnectorDown fires only after the change
    interval: 1m
    input_series:
      - {series: 'up{job="connectors"}', values: '1x4 0x15'}
    alert_rule_test:
      - {eval_time: 5m30s, alertname: KibubuConnectorDown, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuConnectorDown
        exp_alerts:
          - exp_labels: {severity: critical, job: connectors}
            exp_annotations:
              summary: "A connector is down. Without another one, no payment reaches or leaves its partners."
  - name: KibubuPartnerBreakerOpen fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_connector_breaker_open{partner="a"}', values: '0x4 1x15'}
    alert_rule_test:
      - {eval_time: 6m30s, alertname: KibubuPartnerBreakerOpen, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuPartnerBreakerOpen
        exp_alerts:
          - exp_labels: {severity: critical, partner: a}
            exp_annotations:
              summary: "Sends to the partner a keep failing, so its payments are not delivered."
  - name: KibubuOutgoingPaymentsAreNotSent fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_outgoing_payments{partner="a",state="reserved"}', values: '3x20'}
      - {series: 'kibubu_connector_results_total{partner="a",action="send"}', values: '0+9x6 54x13'}
    alert_rule_test:
      - {eval_time: 6m30s, alertname: KibubuOutgoingPaymentsAreNotSent, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuOutgoingPaymentsAreNotSent
        exp_alerts:
          - exp_labels: {severity: critical, partner: a}
            exp_annotations:
              summary: "No connector sends the payments of the partner a, so they will be refunded."
  - name: KibubuPartnerBacklogFull fires although the backlog is not full at every scrape
    interval: 1m
    input_series:
      - {series: 'kibubu_partner_backlog_full{partner="a",currency="KES"}', values: '0x4 1 0 1 0 1 0'}
    alert_rule_test:
      - {eval_time: 5m30s, alertname: KibubuPartnerBacklogFull, exp_alerts: []}
      - eval_time: 10m
        alertname: KibubuPartnerBacklogFull
        exp_alerts:
          - exp_labels: {severity: critical, partner: a}
            exp_annotations:
              summary: "The partner a has too many pending payments, so new ones are refused."
  - name: KibubuPartnerBalanceLow fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_partner_prepaid_minor{partner="a",currency="KES",node="n1"}', values: '700x4 699x15'}
      - {series: 'kibubu_partner_prepaid_low_minor{partner="a",currency="KES",node="n1"}', values: '700x20'}
    alert_rule_test:
      - {eval_time: 9m30s, alertname: KibubuPartnerBalanceLow, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuPartnerBalanceLow
        exp_alerts:
          - exp_labels: {severity: warning, partner: a, currency: KES}
            exp_annotations:
              summary: "The prepaid KES balance with the partner a is low."
  - name: A reported balance is low, runs out or cannot be read
    interval: 1m
    input_series:
      - {series: 'kibubu_connector_balance_minor{partner="a",currency="KES"}', values: '710-1x20'}
      - {series: 'kibubu_partner_prepaid_low_minor{partner="a",currency="KES",node="n1"}', values: '700x20'}
      - {series: 'kibubu_connector_balance_minor{partner="b",currency="USD"}', values: '900-3x20'}
      - {series: 'kibubu_connector_balance_unknown{partner="c"}', values: '0x2 1x17'}
    alert_rule_test:
      - {eval_time: 10m, alertname: KibubuPartnerBalanceLow, exp_alerts: []}
      - eval_time: 20m
        alertname: KibubuPartnerBalanceLow
        exp_alerts:
          - exp_labels: {severity: warning, partner: a, currency: KES}
            exp_annotations:
              summary: "The prepaid KES balance with the partner a is low."
      - {eval_time: 10m, alertname: KibubuPartnerBalanceRunsOut, exp_alerts: []}
      - eval_time: 20m
        alertname: KibubuPartnerBalanceRunsOut
        exp_alerts:
          - exp_labels: {severity: critical, partner: b, currency: USD}
            exp_annotations:
              summary: "The USD balance that the partner b reports runs out within six hours."
      - {eval_time: 10m, alertname: KibubuPartnerBalanceUnknown, exp_alerts: []}
      - eval_time: 20m
        alertname: KibubuPartnerBalanceUnknown
        exp_alerts:
          - exp_labels: {severity: warning, partner: c}
            exp_annotations:
              summary: "The balance with the partner c cannot be read, so it may run out unnoticed."
  - name: KibubuOutgoingPaymentsNeedReview fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_outgoing_payments{partner="a",state="needs_review",node="n1"}', values: '0x4 2x15'}
      - {series: 'kibubu_outgoing_payments{partner="a",state="accepted",node="n1"}', values: '9x20'}
    alert_rule_test:
      - {eval_time: 9m30s, alertname: KibubuOutgoingPaymentsNeedReview, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuOutgoingPaymentsNeedReview
        exp_alerts:
          - exp_labels: {severity: warning, partner: a}
            exp_annotations:
              summary: "Payments through the partner a have an unknown outcome and need review."
  - name: KibubuOutgoingPaymentIsOld fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_outgoing_oldest_seconds{partner="a",node="n1"}', values: '86160+60x20'}
    alert_rule_test:
      - {eval_time: 9m30s, alertname: KibubuOutgoingPaymentIsOld, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuOutgoingPaymentIsOld
        exp_alerts:
          - exp_labels: {severity: critical, partner: a}
            exp_annotations:
              summary: "A payment through the partner a has kept a customer's money reserved for over a day."
  - name: KibubuPartnerDiscrepancy fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_connector_discrepancies_total{partner="a"}', values: '0x4 1x15'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KibubuPartnerDiscrepancy, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuPartnerDiscrepancy
        exp_alerts:
          - exp_labels: {severity: critical, partner: a}
            exp_annotations:
              summary: "The partner a has sent a message about money that the ledger could not record."
  - name: KibubuIncomingPaymentsNeedReview fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_incoming_review_payments{currency="KES",node="n1"}', values: '0x4 1x15'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KibubuIncomingPaymentsNeedReview, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuIncomingPaymentsNeedReview
        exp_alerts:
          - exp_labels: {severity: critical, currency: KES}
            exp_annotations:
              summary: "A partner has taken back incoming KES, or has not confirmed it in time."
  - name: KibubuMoneyInSuspense fires only after the change
    interval: 1m
    input_series:
      - {series: 'kibubu_suspense_minor{currency="KES",node="n1"}', values: '0x4 1x15'}
    alert_rule_test:
      - {eval_time: 9m30s, alertname: KibubuMoneyInSuspense, exp_alerts: []}
      - eval_time: 15m
        alertname: KibubuMoneyInSuspense
        exp_alerts:
          - exp_labels: {severity: warning, currency: KES}
            exp_annotations:
              summary: "Incoming KES could not be credited, and is in the suspense account."
  - name: KibubuMoneyInSuspenseIsOld fires only after a day
    interval: 1m
    input_series:
      - {series: 'kibubu_suspense_minor{currency="KES",node="n1"}', values: '1x1450'}
    alert_rule_test:
      - {eval_time: 23h59m, alertname: KibubuMoneyInSuspenseIsOld, exp_alerts: []}
      - eval_time: 24h5m
        alertname: KibubuMoneyInSuspenseIsOld
        exp_alerts:
          - exp_labels: {severity: critical, currency: KES}
            exp_annotations:
              summary: "The KES suspense account has not been empty for a day."
