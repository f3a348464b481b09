# `promtool test rules` runs this: each alert fires when it should, and none fires on a healthy cluster.
rule_files:
  - RULES
evaluation_interval: 1s
tests:
  - name: a healthy cluster is quiet, and its rates are those of its counters
    interval: 1s
    input_series:
      - {series: 'up{job="api_edge"}', values: '1x400'}
      - {series: 'up{job="review"}', values: '1x400'}
      - {series: 'kibubu_fraud_matured_rows{job="review"}', values: '99x200 500x200'}
      - {series: 'kibubu_fraud_matured_score_share{job="review"}', values: '0.9x200 0.5x200'}
      - {series: 'kibubu_fraud_matured_fraud_share{job="review"}', values: '0.2x200 0.4x200'}
      - {series: 'up{job="node",node="n1"}', values: '1x400'}
      - {series: 'up{job="node",node="n2"}', values: '1x400'}
      - {series: 'up{job="fraud"}', values: '1x400'}
      - {series: 'up{job="ussd_edge"}', values: '1x400'}
      - {series: 'kibubu_ussd_pins_in_clear_info{job="ussd_edge"}', values: '0x400'}
      - {series: 'up{job="sms"}', values: '1x400'}
      - {series: 'kibubu_sms_oldest_seconds', values: '5x400'}
      - {series: 'kibubu_sms_feed_lag_entries', values: '3x400'}
      - {series: 'kibubu_sms_texts_total{outcome="sent"}', values: '0+8x400'}
      - {series: 'kibubu_sms_texts_total{outcome="failed"}', values: '0+1x400'}
      - {series: 'kibubu_raft_role{node="n1",role="leader"}', values: '1x400'}
      - {series: 'kibubu_raft_role{node="n2",role="leader"}', values: '0x400'}
      - {series: 'kibubu_raft_role{node="n2",role="follower"}', values: '1x400'}
      - {series: 'kibubu_clock_ahead_seconds{node="n1"}', values: '-0.01x400'}
      - {series: 'kibubu_state_differs{node="n1"}', values: '0x400'}
      - {series: 'kibubu_certificate_expires_timestamp_seconds{job="node",node="n1"}', values: '70000000x400'}
      - {series: 'kibubu_authority_expires_timestamp_seconds{job="node",node="n1"}', values: '600000000x400'}
      - {series: 'kibubu_checks_server_role{job="node",node="n1"}', values: '1x400'}
      - {series: 'kibubu_checks_server_role{job="fraud"}', values: '0x400'}
      - {series: 'kibubu_raft_term{node="n1"}', values: '3x400'}
      - {series: 'kibubu_raft_applied_position{node="n1"}', values: '0+10x400'}
      - {series: 'kibubu_raft_applied_position{node="n2"}', values: '0+10x400'}
      - {series: 'kibubu_queue_entries{node="n1",queue="transfers"}', values: '100x400'}
      - {series: 'kibubu_queue_limit_entries{node="n1",queue="transfers"}', values: '65536x400'}
      - {series: 'kibubu_transfers_total{node="n1",kind="single",outcome="ok"}', values: '0+70x400'}
      - {series: 'kibubu_transfers_total{node="n1",kind="pending",outcome="ok"}', values: '0+30x400'}
      - {series: 'kibubu_transfers_total{node="n1",kind="single",outcome="refused"}', values: '0+9x400'}
      - {series: 'kibubu_transfers_total{node="n2",kind="single",outcome="ok"}', values: '0+70x400'}
      - {series: 'kibubu_transfers_total{node="n2",kind="pending",outcome="ok"}', values: '0+29x400'}
      - {series: 'kibubu_payments_total{node="n1",kind="send_money",outcome="ok"}', values: '0+5x400'}
      - {series: 'kibubu_payments_total{node="n2",kind="send_money",outcome="ok"}', values: '0+2x400'}
      - {series: 'kibubu_ussd_steps_total{gateway="africastalking",outcome="continue"}', values: '0+4x400'}
      - {series: 'kibubu_pin_wrong_total{node="n1"}', values: '0+0.1x400'}
      - {series: 'kibubu_operator_lacks_money_total{node="n1"}', values: '7x400'}
      - {series: 'kibubu_edge_refusals_total{node="n1"}', values: '0x400'}
      - {series: 'kibubu_fraud_misses_total{node="n1",reason="deadline_exceeded"}', values: '0x400'}
      - {series: 'kibubu_fraud_psi{feature="score"}', values: '0.05x400'}
      - {series: 'kibubu_fraud_scores_total{decision="allow"}', values: '0+99x400'}
      - {series: 'kibubu_fraud_scores_total{decision="hold"}', values: '0+1x400'}
      - {series: 'kibubu_fraud_trained_alert_share', values: '0.004x400'}
      - {series: 'kibubu_commit_seconds_bucket{node="n1",stage="total",le="0.002"}', values: '0+50x400'}
      - {series: 'kibubu_commit_seconds_bucket{node="n1",stage="total",le="0.004"}', values: '0+100x400'}
      - {series: 'kibubu_commit_seconds_bucket{node="n1",stage="total",le="+Inf"}', values: '0+100x400'}
    promql_expr_test:
      - {expr: 'kibubu:transfers:rate10s', eval_time: 5m, exp_samples: [{labels: 'kibubu:transfers:rate10s', value: 100}]}
      - {expr: 'kibubu:transfers:rate1m', eval_time: 5m, exp_samples: [{labels: 'kibubu:transfers:rate1m', value: 100}]}
      - expr: kibubu:payments:rate1m
        eval_time: 5m
        exp_samples: [{labels: 'kibubu:payments:rate1m{kind="send_money",outcome="ok"}', value: 7}]
      - expr: kibubu:ussd_steps:rate1m
        eval_time: 5m
        exp_samples: [{labels: 'kibubu:ussd_steps:rate1m{gateway="africastalking",outcome="continue"}', value: 4}]
      - expr: kibubu:commit_seconds:p50
        eval_time: 5m
        exp_samples: [{labels: 'kibubu:commit_seconds:p50{stage="total"}', value: 0.002}]
      - expr: round(100000 * kibubu:commit_seconds:p99)
        eval_time: 5m
        exp_samples: [{labels: '{stage="total"}', value: 396}]
    alert_rule_test:
      - {eval_time: 6m, alertname: KibubuNodeDown}
      - {eval_time: 6m, alertname: KibubuNoLeader}
      - {eval_time: 6m, alertname: KibubuNodeLags}
      - {eval_time: 6m, alertname: KibubuNodeStuck}
      - {eval_time: 6m, alertname: KibubuClockWrong}
      - {eval_time: 6m, alertname: KibubuStateDiffers}
      - {eval_time: 6m, alertname: KibubuTermsChangeOften}
      - {eval_time: 6m, alertname: KibubuQueueFills}
      - {eval_time: 6m, alertname: KibubuSlowCommits}
      - {eval_time: 6m, alertname: KibubuFraudCheckDown}
      - {eval_time: 6m, alertname: KibubuFraudCheckMisses}
      - {eval_time: 6m, alertname: KibubuFraudDrift}
      - {eval_time: 6m, alertname: KibubuFraudHoldsTooMany}
      - {eval_time: 6m, alertname: KibubuFraudMiscalibrated}
      - {eval_time: 6m, alertname: KibubuReviewPageDown}
      - {eval_time: 6m, alertname: KibubuCertificateEnds}
      - {eval_time: 6m, alertname: KibubuAuthorityEnds}
      - {eval_time: 6m, alertname: KibubuServerRolesUnchecked}
      - {eval_time: 6m, alertname: KibubuEdgeDown}
      - {eval_time: 6m, alertname: KibubuPinsInClear}
      - {eval_time: 6m, alertname: KibubuManyWrongPins}
      - {eval_time: 6m, alertname: KibubuOperatorLacksMoney}
      - {eval_time: 6m, alertname: KibubuEdgeRefused}
      - {eval_time: 6m, alertname: KibubuApiEdgeDown}
      - {eval_time: 6m, alertname: KibubuSmsDown}
      - {eval_time: 6m, alertname: KibubuSmsWait}
      - {eval_time: 6m, alertname: KibubuSmsFails}

  - name: every trouble has its alert
    interval: 1s
    input_series:
      - {series: 'up{job="node",node="n3"}', values: '1x10 0x400'}
      - {series: 'up{job="api_edge"}', values: '0x400'}
      - {series: 'up{job="review"}', values: '0x400'}
      - {series: 'kibubu_ussd_pins_in_clear_info{job="ussd_edge"}', values: '1x400'}
      - {series: 'kibubu_fraud_matured_rows{job="review"}', values: '150x400'}
      - {series: 'kibubu_fraud_matured_score_share{job="review"}', values: '0.9x400'}
      - {series: 'kibubu_fraud_matured_fraud_share{job="review"}', values: '0.2x400'}
      - {series: 'up{job="fraud"}', values: '0x400'}
      - {series: 'up{job="ussd_edge"}', values: '0x400'}
      - {series: 'up{job="sms"}', values: '0x400'}
      - {series: 'kibubu_sms_oldest_seconds', values: '500x400'}
      - {series: 'kibubu_sms_feed_lag_entries', values: '3x400'}
      - {series: 'kibubu_sms_texts_total{outcome="sent"}', values: '0+1x400'}
      - {series: 'kibubu_sms_texts_total{outcome="failed"}', values: '0+8x400'}
      - {series: 'kibubu_fraud_psi{feature="score"}', values: '0.4x400'}
      - {series: 'kibubu_fraud_scores_total{decision="allow"}', values: '0+99x400'}
      - {series: 'kibubu_fraud_scores_total{decision="hold"}', values: '0+20x400'}
      - {series: 'kibubu_fraud_trained_alert_share', values: '0.004x400'}
      - {series: 'kibubu_raft_role{node="n1",role="leader"}', values: '0x400'}
      - {series: 'kibubu_clock_ahead_seconds{node="n2"}', values: '-3600x400'}
      - {series: 'kibubu_state_differs{node="n1"}', values: '1x400'}
      - {series: 'kibubu_certificate_expires_timestamp_seconds{job="node",node="n1"}', values: '864000x400'}
      - {series: 'kibubu_authority_expires_timestamp_seconds{job="node",node="n1"}', values: '5184000x400'}
      - {series: 'kibubu_checks_server_role{job="node",node="n1"}', values: '0x400'}
      - {series: 'kibubu_raft_term{node="n1"}', values: '0+1x400'}
      - {series: 'kibubu_raft_applied_position{node="n1"}', values: '0+100x400'}
      - {series: 'kibubu_raft_applied_position{node="n2"}', values: '7x400'}
      - {series: 'kibubu_queue_entries{node="n1",queue="transfers"}', values: '50000x400'}
      - {series: 'kibubu_queue_limit_entries{node="n1",queue="transfers"}', values: '65536x400'}
      - {series: 'kibubu_pin_wrong_total{node="n1"}', values: '0+2x400'}
      - {series: 'kibubu_operator_lacks_money_total{node="n1"}', values: '0x100 1x300'}
      - {series: 'kibubu_edge_refusals_total{node="n1"}', values: '0+1x400'}
      - {series: 'kibubu_fraud_misses_total{node="n1",reason="deadline_exceeded"}', values: '0+1x400'}
      - {series: 'kibubu_commit_seconds_bucket{node="n1",stage="total",le="0.5"}', values: '0+1x400'}
      - {series: 'kibubu_commit_seconds_bucket{node="n1",stage="total",le="1"}', values: '0+100x400'}
      - {series: 'kibubu_commit_seconds_bucket{node="n1",stage="total",le="+Inf"}', values: '0+100x400'}
    alert_rule_test:
      - eval_time: 15s
        alertname: KibubuNodeDown
      - eval_time: 30s
        alertname: KibubuNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: node, node: n3}
            exp_annotations:
              summary: "Node n3 is down. Payments continue while a majority of the nodes is up."
      - eval_time: 1m
        alertname: KibubuApiEdgeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: api_edge}
            exp_annotations:
              summary: >-
                An API edge is down. Unless another one is running, businesses cannot call the API and callbacks are
                delayed.
      - eval_time: 6s
        alertname: KibubuNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "The cluster has no leader, so no payments can be made."}
      - eval_time: 15s
        alertname: KibubuCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: node, node: n1}
            exp_annotations:
              summary: >-
                The certificate of node n1 expires in 10 days. After that, other processes will refuse its
                connections.
      - eval_time: 4m
        alertname: KibubuServerRolesUnchecked
      - eval_time: 15s
        alertname: KibubuAuthorityEnds
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The certificate authority expires in 60 days. After that, no process can connect to another."
      - eval_time: 6m
        alertname: KibubuServerRolesUnchecked
        exp_alerts:
          - exp_labels: {severity: warning, job: node, node: n1}
            exp_annotations:
              summary: >-
                node n1 does not verify server roles, so any certificate of this cluster could impersonate a node or
                the fraud sidecar.
      - eval_time: 60s
        alertname: KibubuNodeLags
        exp_alerts:
          - exp_labels: {severity: warning, node: n2}
            exp_annotations: {summary: "Node n2 is 5993 log entries behind."}
      - eval_time: 15s
        alertname: KibubuNodeStuck
        exp_alerts:
          - exp_labels: {severity: warning, node: n1}
            exp_annotations: {summary: "Node n1 is running but makes no progress. Its disk may be hanging."}
      - eval_time: 1s
        alertname: KibubuStateDiffers
        exp_alerts:
          - exp_labels: {severity: critical, node: n1}
            exp_annotations:
              summary: >-
                Node n1 and another node computed different ledgers from the same log. Its log names the other node
                and the position. Trust neither until you have investigated.
      - eval_time: 60s
        alertname: KibubuClockWrong
        exp_alerts:
          - exp_labels: {severity: warning, node: n2}
            exp_annotations: {summary: "The clock of node n2 differs from the other nodes' clocks by 3600 seconds."}
      - eval_time: 5m
        alertname: KibubuTermsChangeOften
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The leader keeps changing. A disk or the network between the nodes may be slow."
      - eval_time: 60s
        alertname: KibubuQueueFills
        exp_alerts:
          - exp_labels: {severity: warning, node: n1, queue: transfers}
            exp_annotations:
              summary: 'The queue "transfers" of node n1 is 76.29% full. When it is full, requests are refused.'
      - eval_time: 2m
        alertname: KibubuSlowCommits
        exp_alerts:
          - exp_labels: {severity: warning, stage: total}
            exp_annotations: {summary: "The slowest 1% of commits take longer than half a second."}
      - eval_time: 30s
        alertname: KibubuFraudCheckDown
        exp_alerts:
          - exp_labels: {severity: critical, job: fraud}
            exp_annotations:
              summary: >-
                The fraud sidecar is down. Small payments are checked by the rules only, and large payments are held.
      - eval_time: 2m
        alertname: KibubuFraudCheckMisses
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: >-
                The fraud sidecar responds too late or incorrectly. The affected payments pass if they are small, and
                are held otherwise.
      - eval_time: 3m
        alertname: KibubuFraudDrift
        exp_alerts:
          - exp_labels: {severity: warning, feature: score}
            exp_annotations:
              summary: "The feature score of recent payments differs from the fraud model's training data."
      - eval_time: 3m
        alertname: KibubuFraudHoldsTooMany
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The fraud model stops far more payments than its model card predicts."}
      - eval_time: 3m
        alertname: KibubuFraudMiscalibrated
        exp_alerts:
          - exp_labels: {severity: warning, job: review}
            exp_annotations:
              summary: "The fraud model predicted far more or far less fraud than the labels show."
      - eval_time: 1m
        alertname: KibubuReviewPageDown
        exp_alerts:
          - exp_labels: {severity: warning, job: review}
            exp_annotations: {summary: "The console is down."}
      - eval_time: 30s
        alertname: KibubuEdgeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: ussd_edge}
            exp_annotations: {summary: "A USSD edge is down, so the phones that it serves get no menu."}
      - eval_time: 1m
        alertname: KibubuPinsInClear
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "PINs may reach a USSD edge over the network without TLS."
      - eval_time: 3m
        alertname: KibubuOperatorLacksMoney
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: >-
                An operator account that funds commissions or vouchers is empty, so the payments that need it are
                refused.
      - eval_time: 5m
        alertname: KibubuManyWrongPins
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "More than 100 wrong PINs were entered in five minutes. Somebody may be guessing PINs."
      - eval_time: 5m
        alertname: KibubuEdgeRefused
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: >-
                The nodes are refusing an edge, because it sent too many wrong PINs or looked up too many phone
                numbers.
      - eval_time: 1m
        alertname: KibubuSmsDown
        exp_alerts:
          - exp_labels: {severity: warning, job: sms}
            exp_annotations:
              summary: "An SMS outbox is down. Unless a standby takes over, no SMS is sent until it runs again."
      - eval_time: 2m
        alertname: KibubuSmsWait
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "SMS messages are delayed."}
      - eval_time: 5m
        alertname: KibubuSmsFails
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The SMS gateway accepts fewer than half of the messages."}

  - name: settings that differ and rates that nobody renews
    interval: 1m
    input_series:
      - {series: 'kibubu_setting_differs{node="n1",peer="n3",setting="fraud.rules"}', values: '1x3'}
      - {series: 'kibubu_setting_differs{node="n1",peer="n2",setting="fraud.rules"}', values: '0x3'}
      - {series: 'kibubu_setting_differs{node="n1",peer="n2",setting="tariff.file"}', values: '0x3'}
      - {series: 'kibubu_rate_age_seconds{node="n1",pair="KES/UGX"}', values: '3601x3'}
      - {series: 'kibubu_rate_age_max_seconds{node="n1",pair="KES/UGX"}', values: '3600x3'}
      - {series: 'kibubu_rate_age_seconds{node="n1",pair="KES/TZS"}', values: '604801x3'}
      - {series: 'kibubu_rate_age_seconds{node="n1",pair="KES/RWF"}', values: '604801x3'}
      - {series: 'kibubu_rate_age_max_seconds{node="n1",pair="KES/RWF"}', values: '900000x3'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KibubuSettingDiffers}
      - eval_time: 2m
        alertname: KibubuSettingDiffers
        exp_alerts:
          - exp_labels: {severity: warning, setting: fraud.rules}
            exp_annotations:
              summary: "The setting fraud.rules differs between nodes, so results depend on which node is the leader."
      - eval_time: 1m
        alertname: KibubuRateTooOld
        exp_alerts:
          - exp_labels: {severity: critical, pair: KES/UGX}
            exp_annotations:
              summary: "The exchange rate KES/UGX is older than its age_s_max, so remittances at that rate are refused."
      - eval_time: 1m
        alertname: KibubuRateForgotten
        exp_alerts:
          - exp_labels: {severity: warning, pair: KES/TZS}
            exp_annotations:
              summary: "The exchange rate KES/TZS is more than a week old and is still quoted to customers."
