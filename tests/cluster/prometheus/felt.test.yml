# Of the group kibubu-felt: payments, texts, menus, room.
rule_files:
  - RULES
evaluation_interval: 15s
tests:
  - name: a healthy cluster is quiet, with some mistyped PINs and refusals that are nobody's fault but the callers'
    interval: 15s
    input_series:
      - {series: 'kibubu_payment_answers_total{node="n1",fault="nobody"}', values: '0+100x100'}
      - {series: 'kibubu_payment_answers_total{node="n1",fault="customer"}', values: '0+20x100'}
      - {series: 'kibubu_payment_answers_total{node="n1",fault="operator"}', values: '0+1x100'}
      - {series: 'kibubu_payments_total{node="n1",kind="send_money",outcome="ok"}', values: '0+100x100'}
      - {series: 'kibubu_pin_wrong_total{node="n1"}', values: '0+9x100'}
      - {series: 'kibubu_calls_total{node="n1",method="MakePayment",code="OK"}', values: '0+100x100'}
      - {series: 'kibubu_calls_total{node="n1",method="MakePayment",code="INTERNAL"}', values: '3x100'}
      - {series: 'kibubu_held_ending_transfers{node="n1"}', values: '0x100'}
      - {series: 'kibubu_storage_room{node="n1"}', values: '0x100'}
      - {series: 'kibubu_raft_voter{node="n1"}', values: '1x100'}
      - {series: 'kibubu_queue_refusals_total{node="n1",queue="payments"}', values: '5x100'}
      - {series: 'kibubu_queue_refusals_total{node="n1",queue="pin"}', values: '0+1x100'}
      - {series: 'kibubu_sms_queue_length{job="sms"}', values: '900x100'}
      - {series: 'kibubu_sms_queue_limit_entries{job="sms"}', values: '20000x100'}
      - {series: 'kibubu_sms_feed_heard_timestamp_seconds{job="sms"}', values: '0+15x100'}
      - {series: 'kibubu_sms_texts_total{outcome="too_old"}', values: '2x100'}
      - {series: 'kibubu_smpp_bound{job="smpp"}', values: '1x100'}
      - {series: 'kibubu_smpp_heard_timestamp_seconds{job="smpp"}', values: '0+15x100'}
      - {series: 'kibubu_fraud_matured_read_timestamp_seconds{job="review"}', values: '0+15x100'}
      - {series: 'kibubu_review_index_timestamp_seconds{job="review"}', values: '0+15x100'}
      - {series: 'kibubu_review_compliance_timestamp_seconds{job="review"}', values: '0+15x100'}
      - {series: 'kibubu_review_index_timestamp_seconds{job="without-an-index"}', values: '0x100'}
      - {series: 'kibubu_review_compliance_timestamp_seconds{job="without-an-index"}', values: '0x100'}
    alert_rule_test:
      - {eval_time: 20m, alertname: KibubuPaymentsFail}
      - {eval_time: 20m, alertname: KibubuPinsAllWrong}
      - {eval_time: 20m, alertname: KibubuNodeFails}
      - {eval_time: 20m, alertname: KibubuHeldPaymentsEnd}
      - {eval_time: 20m, alertname: KibubuNoRoom}
      - {eval_time: 20m, alertname: KibubuNodeJoins}
      - {eval_time: 20m, alertname: KibubuQueueRefuses}
      - {eval_time: 20m, alertname: KibubuSmsHearsNoNode}
      - {eval_time: 20m, alertname: KibubuSmsTooOld}
      - {eval_time: 20m, alertname: KibubuSmppUnbound}
      - {eval_time: 20m, alertname: KibubuLabelsUnread}
      - {eval_time: 20m, alertname: KibubuConsoleIndexIsOld}
      - {eval_time: 20m, alertname: KibubuComplianceIsBehind}

  - name: every trouble has its alert
    interval: 15s
    input_series:
      - {series: 'kibubu_payment_answers_total{node="n1",fault="nobody"}', values: '0+9x100'}
      - {series: 'kibubu_payment_answers_total{node="n1",fault="operator"}', values: '0+1x100'}
      - {series: 'kibubu_payments_total{node="n1",kind="send_money",outcome="pin_wrong"}', values: '0+9x100'}
      - {series: 'kibubu_payments_total{node="n1",kind="send_money",outcome="ok"}', values: '0+1x100'}
      - {series: 'kibubu_pin_wrong_total{node="n1"}', values: '0+9x100'}
      - {series: 'kibubu_calls_total{node="n1",method="MakePayment",code="INTERNAL"}', values: '0x40 1x60'}
      - {series: 'kibubu_held_ending_transfers{node="n1"}', values: '3x100'}
      - {series: 'kibubu_storage_room{node="n1"}', values: '1x100'}
      - {series: 'kibubu_raft_voter{node="n1"}', values: '0x100'}
      - {series: 'kibubu_queue_refusals_total{node="n1",queue="payments"}', values: '0+1x100'}
      - {series: 'kibubu_sms_queue_length{job="sms",instance="a"}', values: '900x100'}
      - {series: 'kibubu_sms_queue_limit_entries{job="sms",instance="a"}', values: '20000x100'}
      - {series: 'kibubu_sms_feed_heard_timestamp_seconds{job="sms",instance="a"}', values: '0x100'}
      # The gateway of this one is down: it hears nothing, for it has no room for more texts.
      - {series: 'kibubu_sms_queue_length{job="sms",instance="b"}', values: '20000x100'}
      - {series: 'kibubu_sms_queue_limit_entries{job="sms",instance="b"}', values: '20000x100'}
      - {series: 'kibubu_sms_feed_heard_timestamp_seconds{job="sms",instance="b"}', values: '0x100'}
      - {series: 'kibubu_sms_texts_total{outcome="too_old"}', values: '0+1x100'}
      - {series: 'kibubu_smpp_bound{job="smpp"}', values: '0x100'}
      - {series: 'kibubu_fraud_matured_read_timestamp_seconds{job="review"}', values: '0x100'}
      - {series: 'kibubu_review_index_timestamp_seconds{job="review"}', values: '1x100'}
      - {series: 'kibubu_review_compliance_timestamp_seconds{job="review"}', values: '1x100'}
    alert_rule_test:
      - eval_time: 10m
        alertname: KibubuPaymentsFail
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "More than 5% of payments fail for a reason on the operator's side."
      - eval_time: 10m
        alertname: KibubuPinsAllWrong
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: >-
                Most PINs are rejected as wrong, and customers are being locked out. The leader may have the wrong PIN
                key.
      - eval_time: 12m
        alertname: KibubuNodeFails
        exp_alerts:
          - exp_labels: {severity: critical, method: MakePayment}
            exp_annotations:
              summary: "Calls to MakePayment fail with an internal error."
      - eval_time: 12m
        alertname: KibubuHeldPaymentsEnd
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "3 held transfers expire within six hours unless an analyst decides them."
      - eval_time: 30s
        alertname: KibubuNoRoom
        exp_alerts:
          - exp_labels: {severity: critical, node: n1}
            exp_annotations:
              summary: "Node n1 is out of disk space and refuses new work. If all nodes run out, every payment is refused."
      - {eval_time: 14m, alertname: KibubuNodeJoins}
      - eval_time: 16m
        alertname: KibubuNodeJoins
        exp_alerts:
          - exp_labels: {severity: warning, node: n1}
            exp_annotations:
              summary: >-
                Node n1 lost its disk and still cannot vote. Until it can, losing another node may stop all payments.
      - eval_time: 2m
        alertname: KibubuQueueRefuses
        exp_alerts:
          - exp_labels: {severity: critical, queue: payments}
            exp_annotations: {summary: "Requests are refused because the queue \"payments\" is full."}
      - eval_time: 2m
        alertname: KibubuSmsHearsNoNode
        exp_alerts:
          - exp_labels: {severity: critical, job: sms, instance: a}
            exp_annotations:
              summary: "The SMS outbox has received nothing from the nodes for 2m 0s, so new payments get no SMS."
      - eval_time: 2m
        alertname: KibubuSmsTooOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Some SMS messages were too old to be sent. They are kept for a week."
      - eval_time: 2m
        alertname: KibubuSmppUnbound
        exp_alerts:
          - exp_labels: {severity: critical, job: smpp}
            exp_annotations:
              summary: "The SMPP bridge is not bound to the USSD centre, so the phones that it serves get no menu."
      - eval_time: 17m
        alertname: KibubuLabelsUnread
        exp_alerts:
          - exp_labels: {severity: warning, job: review}
            exp_annotations:
              summary: "The console cannot read the fraud labels, so the fraud model's calibration is not monitored."
      - eval_time: 17m
        alertname: KibubuConsoleIndexIsOld
        exp_alerts:
          - exp_labels: {severity: warning, job: review}
            exp_annotations:
              summary: "The console's search index is behind, so customer care cannot find new payments by name or amount."
      - eval_time: 17m
        alertname: KibubuComplianceIsBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: review}
            exp_annotations:
              summary: "The compliance worker is behind, so new payments are neither monitored nor screened."
  - name: a take-over is quiet, no sender and two senders are not
    interval: 10s
    input_series:
      - {series: 'kibubu_sms_sending_info{instance="a"}', values: "1 0x20 1x10"}
      - {series: 'kibubu_sms_sending_info{instance="b"}', values: "0 0 0 1x8 0x9 1x10"}
    alert_rule_test:
      - {eval_time: 80s, alertname: KibubuSmsNotOneSender}
      - eval_time: 200s
        alertname: KibubuSmsNotOneSender
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "0 SMS outboxes are sending instead of one, so customers get some messages twice or not at all."}
      - eval_time: 300s
        alertname: KibubuSmsNotOneSender
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "2 SMS outboxes are sending instead of one, so customers get some messages twice or not at all."}
  - name: outboxes that share three shards are one sender
    interval: 10s
    input_series:
      - {series: 'kibubu_sms_sending_info{instance="a"}', values: "0.3333333x10"}
      - {series: 'kibubu_sms_sending_info{instance="b"}', values: "0.6666666x10"}
    alert_rule_test:
      - {eval_time: 90s, alertname: KibubuSmsNotOneSender}

  - name: the SMPP bridge dies, and its own gauge disappears with it
    interval: 10s
    input_series:
      - {series: 'up{job="smpp"}', values: '1x3 0x9'}
      - {series: 'kibubu_smpp_bound{job="smpp"}', values: '1x3 stale'}
    alert_rule_test:
      - {eval_time: 50s, alertname: KibubuSmppDown}
      - eval_time: 90s
        alertname: KibubuSmppDown
        exp_alerts:
          - exp_labels: {severity: critical, job: smpp}
            exp_annotations: {summary: "The SMPP bridge is down, so the phones that it serves get no menu."}
