# Recording rules and alerts. Every node counts every applied transfer, so the cluster's rate is the greatest of them.
#
# A rate needs two samples in its window. Each window shorter than three minutes therefore falls back to one of three
# minutes (`rate(x[1m]) or rate(x[3m])`), so that the rules also work at Prometheus' default scrape interval of 60 s.
groups:
  - name: kibubu-rates
    rules:
      - record: kibubu:transfers:rate10s
        expr: max(sum by (node) (rate(kibubu_transfers_total{outcome="ok"}[10s]) or rate(kibubu_transfers_total{outcome="ok"}[3m])))
      - record: kibubu:transfers:rate1m
        expr: max(sum by (node) (rate(kibubu_transfers_total{outcome="ok"}[1m]) or rate(kibubu_transfers_total{outcome="ok"}[3m])))
      - record: kibubu:payments:rate1m
        expr: sum by (kind, outcome) (rate(kibubu_payments_total[1m]) or rate(kibubu_payments_total[3m]))
      - record: kibubu:ussd_steps:rate1m
        expr: sum by (gateway, outcome) (rate(kibubu_ussd_steps_total[1m]) or rate(kibubu_ussd_steps_total[3m]))
      - record: kibubu:ussd_step_seconds:p99
        expr: histogram_quantile(0.99, sum by (gateway, le) (rate(kibubu_ussd_step_seconds_bucket[1m]) or rate(kibubu_ussd_step_seconds_bucket[3m])))
      - record: kibubu:commit_seconds:p50
        expr: histogram_quantile(0.5, sum by (stage, le) (rate(kibubu_commit_seconds_bucket[1m]) or rate(kibubu_commit_seconds_bucket[3m])))
      - record: kibubu:commit_seconds:p99
        expr: histogram_quantile(0.99, sum by (stage, le) (rate(kibubu_commit_seconds_bucket[1m]) or rate(kibubu_commit_seconds_bucket[3m])))
      - record: kibubu:sms_texts:rate1m
        expr: sum by (outcome) (rate(kibubu_sms_texts_total[1m]) or rate(kibubu_sms_texts_total[3m]))
  - name: kibubu-alerts
    rules:
      - alert: KibubuNodeDown
        expr: up{job="node"} == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is down. Payments continue while a majority of the nodes is up."
          runbook: "Read `journalctl -u kibubu-node` on its host, then start the node. Do not stop another node meanwhile. If the machine is lost, see docs/operate/hosts/replace.md"
      - alert: KibubuNoLeader
        expr: (sum(kibubu_raft_role{role="leader"}) or vector(0)) < 1
        for: 5s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, so no payments can be made."
          runbook: "Run `kibubu status` to see which nodes respond. Start nodes until a majority runs, and check the network between them. Do not delete any data folder."
      - alert: KibubuNodeLags
        expr: scalar(max(kibubu_raft_applied_position)) - kibubu_raft_applied_position > 1000
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is {{ $value }} log entries behind."
          runbook: "Wait if the gap is shrinking. Otherwise check that host's disk and network. Do not restart another node until this one has caught up."
      - alert: KibubuNodeStuck
        expr: sum by (node) (kibubu_raft_role) == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is running but makes no progress. Its disk may be hanging."
          runbook: "Look for disk errors in `dmesg` on its host, and restart the node. If the disk is faulty, see docs/operate/hosts/replace.md"
      - alert: KibubuStateDiffers
        expr: kibubu_state_differs > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            Node {{ $labels.node }} and another node computed different ledgers from the same log. Its log names the
            other node and the position. Trust neither until you have investigated.
          runbook: "Run `kibubu verify`. Stop the node that disagrees with the majority, keep its data folder as evidence, and replace the node."
      - alert: KibubuClockWrong
        expr: abs(kibubu_clock_ahead_seconds) > 5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The clock of node {{ $labels.node }} differs from the other nodes' clocks by {{ $value }} seconds."
          runbook: "Check `timedatectl` on its host and fix the time service. The node can keep running."
      - alert: KibubuCertificateEnds
        expr: (kibubu_certificate_expires_timestamp_seconds - time()) / 86400 < 30
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of {{ $labels.job }} {{ $labels.node }} expires in {{ $value | printf "%.0f" }} days.
            After that, other processes will refuse its connections.
          runbook: "Renew the certificate. No restart is needed. See docs/operate/hosts/keys.md"
      - alert: KibubuAuthorityEnds
        expr: (min(kibubu_authority_expires_timestamp_seconds) - time()) / 86400 < 90
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate authority expires in {{ $value | printf "%.0f" }} days. After that, no process can connect
            to another.
          runbook: "During working hours, run `kibubu certificate renew` or rotate the certificate authority. See docs/operate/hosts/keys.md"
      - alert: KibubuServerRolesUnchecked
        expr: kibubu_checks_server_role{job!="fraud"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.job }} {{ $labels.node }} does not verify server roles, so any certificate of this cluster
            could impersonate a node or the fraud sidecar.
          runbook: "During working hours, follow 'Verify server roles' in docs/operate/upgrading.md"
      - alert: KibubuTermsChangeOften
        expr: >-
          changes(max(kibubu_raft_term)[5m:10s]) > 3
          and max(kibubu_raft_term) - min_over_time(max(kibubu_raft_term)[5m:10s]) > 5
        labels: {severity: warning}
        annotations:
          summary: "The leader keeps changing. A disk or the network between the nodes may be slow."
          runbook: "Find the host with a slow disk, a saturated CPU or packet loss. If both other nodes are healthy, stop its node until the cause is fixed."
      - alert: KibubuQueueFills
        expr: (max_over_time(kibubu_queue_entries[30s]) or kibubu_queue_entries) / kibubu_queue_limit_entries > 0.75
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: >-
            The queue "{{ $labels.queue }}" of node {{ $labels.node }} is {{ $value | humanizePercentage }} full. When
            it is full, requests are refused.
          runbook: "If commits are slow, check the nodes' disks. Otherwise find the client that sends more than usual, such as a bulk payment."
      - alert: KibubuSlowCommits
        expr: kibubu:commit_seconds:p99{stage="total"} > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The slowest 1% of commits take longer than half a second."
          runbook: "See 'Latency by stage' on the dashboard. A slow score stage is the fraud sidecar, replicate is disk or network, and admit and apply are the leader's CPU."
      - alert: KibubuFraudCheckDown
        expr: up{job="fraud"} == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The fraud sidecar is down. Small payments are checked by the rules only, and large payments are held."
          runbook: "Read `journalctl -u kibubu-fraud` and start the sidecar. Then have analysts decide the held payments in `kibubu fraud queue`."
      - alert: KibubuFraudCheckMisses
        expr: sum(rate(kibubu_fraud_misses_total[1m]) or rate(kibubu_fraud_misses_total[3m])) > 0.1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: >-
            The fraud sidecar responds too late or incorrectly. The affected payments pass if they are small, and are
            held otherwise.
          runbook: "The metric kibubu_fraud_misses_total gives the reason. For deadline_exceeded, give the sidecar a free core or raise fraud.deadline_ms."
      - alert: KibubuFraudDrift
        expr: max by (feature) (kibubu_fraud_psi) > 0.25
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The feature {{ $labels.feature }} of recent payments differs from the fraud model's training data."
          runbook: "This can wait for working hours. Ask the analysts whether a pay day or a campaign explains it. If it persists, retrain the model. See docs/staff/fraud-review.md"
      - alert: KibubuFraudHoldsTooMany
        expr: |
          sum(rate(kibubu_fraud_scores_total{decision!="allow"}[5m])) / sum(rate(kibubu_fraud_scores_total[5m]))
            > 2 * max(kibubu_fraud_trained_alert_share) + 0.01
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The fraud model stops far more payments than its model card predicts."
          runbook: "Have an analyst check `kibubu fraud queue`. If the payments are honest, revert the last change of the model or its thresholds. See docs/staff/fraud-review.md"
      - alert: KibubuFraudMiscalibrated
        expr: >
          (kibubu_fraud_matured_rows >= 100)
            and on (job, instance) abs(kibubu_fraud_matured_score_share - kibubu_fraud_matured_fraud_share) > 0.2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The fraud model predicted far more or far less fraud than the labels show."
          runbook: "This can wait for working hours. Retrain on the recent verdicts and compare the two models. See docs/staff/fraud-review.md"
      - alert: KibubuReviewPageDown
        expr: up{job="review"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The console is down."
          runbook: "Read `journalctl -u kibubu-review` and start the console. Until then, analysts can use `kibubu fraud queue`."
      - alert: KibubuApiEdgeDown
        expr: up{job="api_edge"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            An API edge is down. Unless another one is running, businesses cannot call the API and callbacks are
            delayed.
          runbook: "Read `journalctl -u kibubu-api` and start the edge, or point the proxy to another edge. No callback is lost."
      - alert: KibubuEdgeDown
        expr: up{job="ussd_edge"} == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "A USSD edge is down, so the phones that it serves get no menu."
          runbook: "Read `journalctl -u kibubu-edge` and start the edge, or point the gateway to another edge."
      - alert: KibubuPinsInClear
        expr: max(kibubu_ussd_pins_in_clear_info) > 0
        labels: {severity: warning}
        annotations:
          summary: "PINs may reach a USSD edge over the network without TLS."
          runbook: "Set https.cert and https.key for the edge, or put a TLS proxy or a VPN in front of it and set behind_tls = true. Then restart the edge."
      - alert: KibubuOperatorLacksMoney
        expr: sum(increase(kibubu_operator_lacks_money_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            An operator account that funds commissions or vouchers is empty, so the payments that need it are refused.
          runbook: "Run `kibubu trial-balance` to find the empty account, and ask finance to fund it."
      - alert: KibubuManyWrongPins
        expr: sum(increase(kibubu_pin_wrong_total[5m])) > 100
        labels: {severity: warning}
        annotations:
          summary: "More than 100 wrong PINs were entered in five minutes. Somebody may be guessing PINs."
          runbook: "Find the gateway whose requests have risen on the dashboard, and call its operator. Accounts lock automatically after three wrong PINs."
      - alert: KibubuEdgeRefused
        expr: sum(increase(kibubu_edge_refusals_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            The nodes are refusing an edge, because it sent too many wrong PINs or looked up too many phone numbers.
          runbook: "The leader's log names the edge. If its certificate was stolen, revoke it with `kibubu certificate revoke`. If the load is genuine, raise edge_limits on the nodes."
      - alert: KibubuSmsDown
        expr: up{job="sms"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "An SMS outbox is down. Unless a standby takes over, no SMS is sent until it runs again."
          runbook: "Read `journalctl -u kibubu-sms` and start the outbox. It continues where it stopped, and no message is lost."
      - alert: KibubuSmsWait
        expr: |
          max(kibubu_sms_oldest_seconds) > 120 or max(kibubu_sms_feed_lag_entries) > 10000
            or max(kibubu_sms_queue_length / kibubu_sms_queue_limit_entries) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "SMS messages are delayed."
          runbook: "Read the gateway's responses in `journalctl -u kibubu-sms`, and check your credit and API key. If the gateway accepts everything, raise senders or shards. Do not delete book_file."
      - alert: KibubuSmsFails
        expr: sum(rate(kibubu_sms_texts_total{outcome!="sent"}[5m])) > 0.5 * sum(rate(kibubu_sms_texts_total[5m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The SMS gateway accepts fewer than half of the messages."
          runbook: "Read the gateway's responses in `journalctl -u kibubu-sms`. Check your credit, API key and sender name with the provider. Failed messages are retried."
  - name: kibubu-settings-and-rates
    rules:
      - alert: KibubuSettingDiffers
        expr: max by (setting) (kibubu_setting_differs) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The setting {{ $labels.setting }} differs between nodes, so results depend on which node is the leader."
          runbook: "Run `kibubu status` to see which nodes differ. Give all nodes the same value, then run `kibubu restart --rolling`."
      - alert: KibubuRateTooOld
        expr: max by (pair) (kibubu_rate_age_seconds) > on (pair) max by (pair) (kibubu_rate_age_max_seconds)
        labels: {severity: critical}
        annotations:
          summary: >-
            The exchange rate {{ $labels.pair }} is older than its age_s_max, so remittances at that rate are refused.
          runbook: "Get today's rate from the treasury, and load it with `kibubu document put`."
      - alert: KibubuRateForgotten
        expr: max by (pair) (kibubu_rate_age_seconds) > 604800 unless on (pair) max by (pair) (kibubu_rate_age_max_seconds)
        labels: {severity: warning}
        annotations:
          summary: "The exchange rate {{ $labels.pair }} is more than a week old and is still quoted to customers."
          runbook: "Get today's rate from the treasury, and load it with `kibubu document put`. Give it an age_s_max, so that it expires."
  - name: kibubu-felt  # What customers notice: failing payments, missing SMS, full disks.
    rules:
      - alert: KibubuPaymentsFail
        expr: |
          sum(rate(kibubu_payment_answers_total{fault="operator"}[5m]))
            > 0.05 * sum(rate(kibubu_payment_answers_total[5m]))
            and sum(increase(kibubu_payment_answers_total{fault="operator"}[5m])) > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "More than 5% of payments fail for a reason on the operator's side."
          runbook: "Run `kibubu status`. Check the last change of the tariff or the tiers, and look up the dashboard's most frequent refusal in docs/reference/statuses.md"
      - alert: KibubuPinsAllWrong
        expr: |
          sum(rate(kibubu_pin_wrong_total[5m])) > 0.5 * sum(rate(kibubu_payments_total[5m]))
            and sum(increase(kibubu_pin_wrong_total[5m])) > 20
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            Most PINs are rejected as wrong, and customers are being locked out. The leader may have the wrong PIN
            key.
          runbook: "Stop the leader. If PINs then work again, give that node the other nodes' pin.key_file. If not, find the gateway that the attempts come from."
      - alert: KibubuNodeFails
        expr: sum by (method) (increase(kibubu_calls_total{code="INTERNAL"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Calls to {{ $labels.method }} fail with an internal error."
          runbook: "Save the ERROR lines of `journalctl -u kibubu-node` for a bug report. If the errors continue, restart that node so that another becomes the leader."
      - alert: KibubuHeldPaymentsEnd
        expr: max(kibubu_held_ending_transfers) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} held transfers expire within six hours unless an analyst decides them."
          runbook: "Ask the analyst on duty to work through `kibubu fraud queue`. An expired payment is not made, and its money returns to the payer."
      - alert: KibubuNoRoom
        expr: kibubu_storage_room > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: >-
            Node {{ $labels.node }} is out of disk space and refuses new work. If all nodes run out, every payment is
            refused.
          runbook: "`kibubu status` shows what is full. Enlarge the disk or remove other files, but none in the node's data folder. The node resumes automatically. See docs/operate/hosts/growth.md"
      - alert: KibubuNodeJoins
        expr: kibubu_raft_voter == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.node }} lost its disk and still cannot vote. Until it can, losing another node may stop
            all payments.
          runbook: "Read its log and the leader's log. Either disk may lack space for the snapshot. Do not restart another node meanwhile."
      - alert: KibubuQueueRefuses
        expr: sum by (queue) (increase(kibubu_queue_refusals_total{queue!~"pin|same_payment|pay_requests|validations|resends|reports"}[1m]) or increase(kibubu_queue_refusals_total{queue!~"pin|same_payment|pay_requests|validations|resends|reports"}[3m])) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: 'Requests are refused because the queue "{{ $labels.queue }}" is full.'
          runbook: "Refused requests moved no money. If commits are slow, check the nodes' disks. Otherwise slow down the busiest client."
      - alert: KibubuSmsHearsNoNode
        expr: |
          timestamp(kibubu_sms_feed_heard_timestamp_seconds) - kibubu_sms_feed_heard_timestamp_seconds > 30
            unless kibubu_sms_queue_length >= kibubu_sms_queue_limit_entries
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            The SMS outbox has received nothing from the nodes for {{ $value | humanizeDuration }}, so new payments
            get no SMS.
          runbook: "If `kibubu status` reports a healthy cluster, read `journalctl -u kibubu-sms`. Check the outbox's certificate, and that its host can reach the nodes' port."
      - alert: KibubuSmsNotOneSender
        expr: round(sum(kibubu_sms_sending_info) or 0 * count(up{job="sms"}), 0.01) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} SMS outboxes are sending instead of one, so customers get some messages twice or not at all.
          runbook: "If more than one is sending, set standby = true on all outboxes. If fewer are, `journalctl -u kibubu-sms` shows what each is waiting for."
      - alert: KibubuSmsTooOld
        expr: sum(increase(kibubu_sms_texts_total{outcome="too_old"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Some SMS messages were too old to be sent. They are kept for a week."
          runbook: "Fix the gateway first. If customers should still get the messages, raise age_s_max and restart the outbox that holds them."
      - alert: KibubuSmppDown
        expr: up{job="smpp"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The SMPP bridge is down, so the phones that it serves get no menu."
          runbook: "Read `journalctl -u kibubu-smpp` and start the bridge."
      - alert: KibubuSmppUnbound
        expr: kibubu_smpp_bound == 0 or time() - kibubu_smpp_heard_timestamp_seconds > 120
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The SMPP bridge is not bound to the USSD centre, so the phones that it serves get no menu."
          runbook: "Read the centre's response in the bridge's log. Check the VPN and the password, then call the mobile network operator."
      - alert: KibubuLabelsUnread
        expr: time() - kibubu_fraud_matured_read_timestamp_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The console cannot read the fraud labels, so the fraud model's calibration is not monitored."
          runbook: "Read `journalctl -u kibubu-review`, and check the console's certificate and its connection to the nodes. Payments are not affected."
      - alert: KibubuConsoleIndexIsOld
        expr: time() - (kibubu_review_index_timestamp_seconds > 0) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The console's search index is behind, so customer care cannot find new payments by name or amount."
          runbook: "Read `journalctl -u kibubu-review`, and check the console's disk. An index that is being rebuilt catches up automatically."
      - alert: KibubuComplianceIsBehind
        expr: time() - (kibubu_review_compliance_timestamp_seconds > 0) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The compliance worker is behind, so new payments are neither monitored nor screened."
          runbook: "Read `journalctl -u kibubu-review`, and check the console's database. Payments are not affected. The worker catches up automatically and skips nothing."
  - name: kibubu-rails
    rules:
      - alert: KibubuConnectorDown
        expr: up{job="connectors"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A connector is down. Without another one, no payment reaches or leaves its partners."
          runbook: "Read the connector's log and start it. Unsent payments are refunded after `review_after_s`. See docs/operate/connector.md"
      - alert: KibubuPartnerBreakerOpen
        expr: kibubu_connector_breaker_open == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Sends to the partner {{ $labels.partner }} keep failing, so its payments are not delivered."
          runbook: "Read the reason in the connector's log. Check the credentials, the balance with the provider, and its status page. See docs/operate/connector.md"
      - alert: KibubuPartnerBacklogFull
        expr: max by (partner) (max_over_time(kibubu_partner_backlog_full[5m])) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The partner {{ $labels.partner }} has too many pending payments, so new ones are refused."
          runbook: "Check the provider and the review queue. If the provider is healthy, raise its `concurrency`. See docs/operate/connector.md"
      - alert: KibubuPartnerBalanceLow
        expr: max by (partner, currency) (kibubu_partner_prepaid_minor < kibubu_partner_prepaid_low_minor) or min by (partner, currency) (kibubu_connector_balance_minor) < max by (partner, currency) (kibubu_partner_prepaid_low_minor)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The prepaid {{ $labels.currency }} balance with the partner {{ $labels.partner }} is low."
          runbook: "Pay the provider, and book the prepayment with `kibubu transfer`. See docs/operate/connector.md"
      - alert: KibubuPartnerBalanceRunsOut
        expr: max by (partner, currency) (predict_linear(kibubu_connector_balance_minor[1h], 6 * 3600)) <= 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.currency }} balance that the partner {{ $labels.partner }} reports runs out within six hours."
          runbook: "Pay the provider, and book the prepayment with `kibubu transfer`. See docs/operate/connector.md"
      - alert: KibubuPartnerBalanceUnknown
        expr: min by (partner) (kibubu_connector_balance_unknown) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The balance with the partner {{ $labels.partner }} cannot be read, so it may run out unnoticed."
          runbook: "Read the reason in the connector's log, and check the balance in the provider's portal. See docs/operate/connector.md"
      - alert: KibubuOutgoingPaymentsAreNotSent
        expr: max by (partner) (kibubu_outgoing_payments{state="reserved"}) > 0 unless on (partner) rate(kibubu_connector_results_total{action="send"}[3m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No connector sends the payments of the partner {{ $labels.partner }}, so they will be refunded."
          runbook: "Check that a connector lists this partner and can reach the leader. See docs/operate/connector.md"
      - alert: KibubuOutgoingPaymentsNeedReview
        expr: max by (partner) (kibubu_outgoing_payments{state="needs_review"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Payments through the partner {{ $labels.partner }} have an unknown outcome and need review."
          runbook: "Find each payment in the provider's statement, and resolve it in the console. See docs/operate/connector.md"
      - alert: KibubuOutgoingPaymentIsOld
        expr: max by (partner) (kibubu_outgoing_oldest_seconds) > 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A payment through the partner {{ $labels.partner }} has kept a customer's money reserved for over a day."
          runbook: "Check that a connector serves this partner, and resolve the payments in review. See docs/operate/connector.md"
      - alert: KibubuPartnerDiscrepancy
        expr: sum by (partner) (increase(kibubu_connector_discrepancies_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The partner {{ $labels.partner }} has sent a message about money that the ledger could not record."
          runbook: "Search the connector's log for the word discrepancy, and correct each payment by hand. See docs/operate/connector.md"
      - alert: KibubuIncomingPaymentsNeedReview
        expr: max by (currency) (kibubu_incoming_review_payments) > 0
        labels: {severity: critical}
        annotations:
          summary: "A partner has taken back incoming {{ $labels.currency }}, or has not confirmed it in time."
          runbook: "Settle each payment in the console's tab Incoming payments. See docs/staff/outgoing-payments.md"
      - alert: KibubuMoneyInSuspense
        expr: max by (currency) (kibubu_suspense_minor) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Incoming {{ $labels.currency }} could not be credited, and is in the suspense account."
          runbook: "Find out whom each payment is for, and allocate or return it in the console. See docs/operate/connector.md"
      - alert: KibubuMoneyInSuspenseIsOld
        expr: max by (currency) (kibubu_suspense_minor) > 0
        for: 1d
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.currency }} suspense account has not been empty for a day."
          runbook: "Allocate or return the oldest payments in the console, because their senders or recipients are missing the money. See docs/operate/connector.md"
  - name: kibubu-days  # These rules cover days, so once a minute is often enough.
    interval: 1m
    rules:
      # With service discovery, a process that is gone loses its `up` series instead of setting it to 0.
      - alert: KibubuServiceHasNoTarget
        expr: >-
          count by (job) (last_over_time(up{job=~"node|fraud|ussd_edge|api_edge|sms|smpp|connectors|review"}[6h]))
          unless count by (job) (up)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus no longer finds any process of the job {{ $labels.job }}."
          runbook: "Start the service, or correct Prometheus' service discovery. If you removed the service, silence this alert for six hours."
      - alert: KibubuNoSimSwaps
        expr: sum(increase(kibubu_sim_swaps_total[1h])) == 0 and max(kibubu_protection_swap_allowance_minor) > 0
        for: 23h
        labels: {severity: warning}
        annotations:
          summary: "No SIM swap has been recorded for a day, so cooling-off after a swap protects nobody."
          runbook: "Check the system that reports the mobile network's SIM swaps. See docs/staff/protection.md"
      - alert: KibubuPaymentsFall
        expr: |
          (sum(rate(kibubu_payments_total{outcome="ok"}[15m])) or vector(0))
            < 0.3 * sum(rate(kibubu_payments_total{outcome="ok"}[1h] offset 1w))
            and sum(rate(kibubu_payments_total{outcome="ok"}[1h] offset 1w)) > 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Far fewer payments succeed than at the same time a week ago."
          runbook: "Dial the service code yourself. If the dashboard shows few USSD requests, call the gateway's operator. Otherwise check the refusals on the dashboard. A public holiday can also cause this."
      - alert: KibubuRoomEnds
        expr: |
          predict_linear(kibubu_storage_free_bytes{where=~"disk|map"}[2d:1h], 14 * 86400) < 0
            and kibubu_storage_free_bytes offset 1d
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.where }} space of node {{ $labels.node }} will run out within two weeks, and the node will
            then refuse payments.
          runbook: "Archive old history, or enlarge the disks one host at a time. See docs/operate/hosts/growth.md"
      - alert: KibubuNoBackup
        expr: time() - max(kibubu_backup_timestamp_seconds) > 129600
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: "The ledger has no backup from the last two days."
          runbook: "Read `journalctl -u kibubu-backup`, fix the cause and take a backup now. See docs/operate/hosts/backups.md"
      # An old backup is still complete if the ledger has not changed since.
      - alert: KibubuBackupIsOld
        expr: >-
          time() - max(kibubu_backup_checked_timestamp_seconds) > 3600
          and max(kibubu_raft_applied_position) > max(kibubu_backup_checked_position)
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The newest verified backup is more than three hours old."
          runbook: "Read `journalctl -u kibubu-backup`, and run `kibubu status` to see whether a node lags. See docs/operate/hosts/backups.md"
      # A backup can be stored and verified although the repository is too damaged to be pruned.
      - alert: KibubuBackupFails
        expr: kibubu_backup_failed > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: "The scheduled backups of node {{ $labels.node }} have ended with an error for three hours."
          runbook: "Read `journalctl -u kibubu-backup` on the node's host. See docs/operate/hosts/backups.md"
      - alert: KibubuConsoleBackupIsOld
        expr: time() - max(kibubu_review_backup_timestamp_seconds) > 3600
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The backups of the console's audit log and cases have not succeeded for three hours, or their repository is damaged."
          runbook: "Read `journalctl -u kibubu-console-backup` on the console's host. See docs/operate/console-database.md"
      - alert: KibubuBackupStoreDamaged
        expr: max(kibubu_backup_store_damaged) > 0
        labels: {severity: critical}
        annotations:
          summary: "The backup repository contains unreadable backups, and new backups may fail."
          runbook: "Run `kibubu backups list` and `kibubu backups repair` on a node's host. See docs/operate/hosts/backups.md"
  - name: kibubu-api
    rules:
      - record: kibubu:api_requests:rate1m
        expr: sum by (dialect, outcome) (rate(kibubu_api_requests_total[1m]) or rate(kibubu_api_requests_total[3m]))
      - alert: KibubuApiFails
        expr: >-
          sum by (dialect) (kibubu:api_requests:rate1m{outcome=~"unavailable|unknown_outcome|older_release|fault"})
          / sum by (dialect) (kibubu:api_requests:rate1m) > 0.02
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "More than 2% of {{ $labels.dialect }} API requests fail for a reason on the operator's side."
          runbook: "Run `kibubu status`. If the nodes are healthy, read `journalctl -u kibubu-api`. If the outcome is older_release, finish upgrading the nodes."
      - alert: KibubuApiSlow
        expr: histogram_quantile(0.99, sum by (dialect, le) (rate(kibubu_api_request_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The slowest 1% of {{ $labels.dialect }} API requests take longer than a second."
          runbook: "If commits are slow too, check the nodes. If the API edge uses a whole core, add another edge."
      - alert: KibubuApiWrongCredentials
        expr: sum(kibubu:api_requests:rate1m{outcome="unauthenticated"}) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Many API requests have wrong credentials. Somebody may be guessing, or a business may be using an old
            secret.
          runbook: "Find the client's address in your proxy's log. If it belongs to one of your businesses, call them. Otherwise block it at the proxy."
  - name: kibubu-callbacks
    interval: 1m
    rules:
      - alert: KibubuCallbacksWithoutEdge
        expr: sum(kibubu_callback_queue_length) > 0 and sum(increase(kibubu_callback_claims_total[2m]) or increase(kibubu_callback_claims_total[3m])) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Callbacks are queued but no API edge is sending them, so businesses are not notified of their payments."
          runbook: "Start an API edge, or read `journalctl -u kibubu-api` to see why it fetches no callbacks. Callbacks are retried for three days."
      - alert: KibubuValidationsWithoutEdge
        expr: sum(increase(kibubu_validations_total{outcome="no_edge"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            No API edge was available to ask businesses to validate payments, so each business's default decision was
            used.
          runbook: "Start an API edge. Ask the businesses that validate payments to reconcile that period."
      - alert: KibubuCallbacksReachNobody
        expr: |
          sum by (instance) (increase(kibubu_api_callbacks_total{outcome="no_answer"}[10m])) > 100
            unless sum by (instance) (increase(kibubu_api_callbacks_total{outcome=~"delivered|refused"}[10m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "This API edge gets no response from any callback URL."
          runbook: "Try a business's URL with curl on that host. Check DNS, the firewall and callbacks.only_hosts. The callbacks are retried automatically."
      - alert: KibubuCallbacksNotRendered
        expr: sum by (dialect) (increase(kibubu_api_callbacks_total{outcome="not_rendered"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "An API edge cannot build the callbacks of a dialect."
          runbook: "Give all API edges the same release and the same dialects. Save the ERROR lines of `journalctl -u kibubu-api` for a bug report."
      - alert: KibubuCallbacksGivenUp
        expr: sum(increase(kibubu_callbacks_ended_total{state="failed"}[1h])) > 100
        labels: {severity: warning}
        annotations:
          summary: "Many callbacks failed permanently after three days of retries."
          runbook: "Call the business whose URL does not respond. Once it works, resend the callbacks. See docs/integrate/callbacks.md"
  - name: kibubu-archive
    rules:
      - alert: KibubuArchiveNeedsRepair
        expr: kibubu_archive_problems > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            On node {{ $labels.node }}, an archive file is missing, damaged or from another ledger, or archiving
            fails.
          runbook: "`kibubu archive status` names the problem. Copy the file from another node or from a backup. See docs/operate/hosts/growth.md"
  - name: kibubu-keys
    rules:
      - alert: KibubuHttpsCertificateEnds
        expr: (kibubu_https_expires_timestamp_seconds - time()) / 86400 < 14
        labels: {severity: warning}
        annotations:
          summary: "The HTTPS certificate of {{ $labels.instance }} expires within two weeks."
          runbook: "Replace the files named by https.cert and https.key. No restart is needed."
      - alert: KibubuFileRefused
        expr: kibubu_file_refused > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected its new {{ $labels.setting }} files and still uses the previous ones."
          runbook: "The process's log gives the reason. Install valid files before the process is next restarted."
  - name: kibubu-jobs
    rules:
      - alert: KibubuJobFails
        expr: sum by (name) (increase(kibubu_job_failures_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The background job {{ $labels.name }} has failed, or has set an item aside."
          runbook: "Run `kibubu job list`, and read the traceback in the leader's log. See docs/operate/jobs.md"
      - alert: KibubuDailyRunLate
        expr: time() - max by (name, currency) (kibubu_job_due_timestamp_seconds) > 3 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The daily run of {{ $labels.name }} in {{ $labels.currency }} has not finished after three hours."
          runbook: "Run `kibubu job list`, and read the warnings in the leader's log. See docs/operate/jobs.md"
      - alert: KibubuLenderFundsLow
        expr: max by (currency) (kibubu_overdraft_funds_minor < kibubu_overdraft_limit_max_minor)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The lender in {{ $labels.currency }} is frozen, or cannot pay one draw of the highest limit."
          runbook: "Ask the lender to fund its paybill account. See docs/concepts/overdraft.md"
      - alert: KibubuJobPaused
        expr: max by (name) (kibubu_job_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The background job {{ $labels.name }} has been paused for an hour."
          runbook: "Run `kibubu job resume` once the cause is resolved. See docs/operate/jobs.md"
