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
          summary: "Node {{ $labels.node }} does not answer; the cluster goes on as long as a majority is up"
          runbook: "On its host read `journalctl -u kibubu-node`, then start it; stop no other node meanwhile. A lost machine: docs/operate/hosts/replace.md"
      - alert: KibubuNoLeader
        expr: (sum(kibubu_raft_role{role="leader"}) or vector(0)) < 1
        for: 5s
        labels: {severity: critical}
        annotations:
          summary: "No node is leader: no money moves"
          runbook: "`kibubu status` shows who answers. Start nodes until a majority runs, and check the network between them. Delete no data folder"
      - alert: KibubuNodeLags
        expr: scalar(max(kibubu_raft_applied_position)) - kibubu_raft_applied_position > 1000
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is {{ $value }} entries behind"
          runbook: "Wait if the gap shrinks; otherwise look at that host's disk and network. Restart no other node before it has caught up"
      - alert: KibubuNodeStuck
        expr: sum by (node) (kibubu_raft_role) == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} runs but does not get on: its disk may hang"
          runbook: "Look for disk errors in `dmesg` on its host and restart the node. If the disk is bad: docs/operate/hosts/replace.md"
      - alert: KibubuStateDiffers
        expr: kibubu_state_differs > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            Node {{ $labels.node }} and another one have different ledgers, by the same entries: one of them is wrong. Its log
            says which node and since when; trust neither until somebody has looked
          runbook: "Run `kibubu verify`, stop the node that disagrees with the majority, keep its data folder as evidence, and replace it"
      - alert: KibubuClockWrong
        expr: abs(kibubu_clock_ahead_seconds) > 5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The clock of node {{ $labels.node }} is {{ $value }} s away from the others'"
          runbook: "Check `timedatectl` on its host and mend the time service; the node can go on running"
      - alert: KibubuCertificateEnds
        expr: (kibubu_certificate_expires_timestamp_seconds - time()) / 86400 < 30
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of {{ $labels.job }} {{ $labels.node }} ends in {{ $value | printf "%.0f" }} days, and then nobody
            talks to it: put a new one in its place
          runbook: "Renew it as docs/operate/hosts/keys.md says; no restart is needed"
      - alert: KibubuAuthorityEnds
        expr: (min(kibubu_authority_expires_timestamp_seconds) - time()) / 86400 < 90
        labels: {severity: warning}
        annotations:
          summary: >-
            The authority of all certificates ends in {{ $value | printf "%.0f" }} days, and then no process talks to another:
            `kibubu certificates renew` puts it off while all of them run
          runbook: "Renew or change the authority as docs/operate/hosts/keys.md says, during working hours"
      - alert: KibubuServerRolesUnchecked
        expr: kibubu_checks_server_role{job!="fraud"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.job }} {{ $labels.node }} takes any certificate of this cluster for a node's or the sidecar's: give all
            servers certificates that name their role, demand it, and restart it
          runbook: "Follow 'servers prove their role' in docs/operate/upgrading.md, during working hours"
      - alert: KibubuTermsChangeOften
        expr: >-
          changes(max(kibubu_raft_term)[5m:10s]) > 3
          and max(kibubu_raft_term) - min_over_time(max(kibubu_raft_term)[5m:10s]) > 5
        labels: {severity: warning}
        annotations:
          summary: "The leader changes again and again: look at the disks and the network between the nodes"
          runbook: "Find the host with a slow disk, a full processor or lost packets; if both other nodes are well, stop its node until that is mended"
      - alert: KibubuQueueFills
        expr: (max_over_time(kibubu_queue_entries[30s]) or kibubu_queue_entries) / kibubu_queue_limit_entries > 0.75
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: >-
            The queue "{{ $labels.queue }}" of node {{ $labels.node }} is {{ $value | humanizePercentage }} full; beyond it,
            callers are refused
          runbook: "If commits are slow, look at the nodes' disks; otherwise find the caller who sends more than usual, such as a batch"
      - alert: KibubuSlowCommits
        expr: kibubu:commit_seconds:p99{stage="total"} > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "One in a hundred commits takes longer than half a second"
          runbook: "See the dashboard's time by stage: score is the sidecar, replicate is disk or network, admit and apply are the leader's processor"
      - alert: KibubuFraudCheckDown
        expr: up{job="fraud"} == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The fraud sidecar does not answer: small payments pass on rules alone, large ones are held"
          runbook: "Read `journalctl -u kibubu-fraud` and start it; then have analysts decide what was held meanwhile: `kibubu fraud queue`"
      - alert: KibubuFraudCheckMisses
        expr: sum(rate(kibubu_fraud_misses_total[1m]) or rate(kibubu_fraud_misses_total[3m])) > 0.1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The fraud sidecar answers too late or wrongly: those payments are decided by the stated policy"
          runbook: "kibubu_fraud_misses_total names the reason. For deadline_exceeded give the sidecar a free processor or raise fraud.deadline_ms"
      - alert: KibubuFraudDrift
        expr: max by (feature) (kibubu_fraud_psi) > 0.25
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Payments no longer look like those that the fraud model was trained on: {{ $labels.feature }}"
          runbook: "Nothing at night. Ask the analysts whether a pay day or a campaign explains it; if it lasts, train again (docs/staff/fraud-review.md)"
      - alert: KibubuFraudHoldsTooMany
        expr: |
          sum(rate(kibubu_fraud_scores_total{decision!="allow"}[5m])) / sum(rate(kibubu_fraud_scores_total[5m]))
            > 2 * max(kibubu_fraud_trained_alert_share) + 0.01
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The fraud model stops far more payments than its card expects"
          runbook: "Have an analyst read `kibubu fraud queue`. If the payments are honest, take back the last change of model or thresholds (docs/staff/fraud-review.md)"
      - alert: KibubuFraudMiscalibrated
        expr: >
          (kibubu_fraud_matured_rows >= 100)
            and on (job, instance) abs(kibubu_fraud_matured_score_share - kibubu_fraud_matured_fraud_share) > 0.2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Of decided payments the model expected far more or far less fraud than there was: train it again"
          runbook: "Nothing at night. Train on the recent verdicts and compare the two models (docs/staff/fraud-review.md)"
      - alert: KibubuReviewPageDown
        expr: up{job="review"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The console does not answer; `kibubu fraud queue` still works"
          runbook: "Read `journalctl -u kibubu-review` and start it; held payments wait meanwhile"
      - alert: KibubuApiEdgeDown
        expr: up{job="api_edge"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "An API edge does not answer: businesses cannot call it, and callbacks wait unless another one runs"
          runbook: "Read `journalctl -u kibubu-api` and start it, or point the proxy at another edge; no callback is lost"
      - alert: KibubuEdgeDown
        expr: up{job="ussd_edge"} == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "A USSD edge does not answer: phones get no menu from it"
          runbook: "Read `journalctl -u kibubu-edge` and start it, or point the gateway at another edge"
      - alert: KibubuPinsInClear
        expr: max(kibubu_ussd_pins_in_clear_info) > 0
        labels: {severity: warning}
        annotations:
          summary: "PINs may reach a USSD edge without TLS: put a proxy or a VPN before it, then say behind_tls = true"
          runbook: "Give the edge https.cert and https.key, or set behind_tls once a proxy or a VPN protects it; then restart it"
      - alert: KibubuOperatorLacksMoney
        expr: sum(increase(kibubu_operator_lacks_money_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "An account that the operator pays from is empty (commissions, vouchers): payments that need it are refused"
          runbook: "`kibubu trial-balance` shows which account is empty: have finance fund it"
      - alert: KibubuManyWrongPins
        expr: sum(increase(kibubu_pin_wrong_total[5m])) > 100
        labels: {severity: warning}
        annotations:
          summary: "More than a hundred wrong PINs in five minutes: somebody may be guessing"
          runbook: "See on the dashboard which gateway's steps have risen, and call its operator. Accounts lock by themselves after three tries"
      - alert: KibubuEdgeRefused
        expr: sum(increase(kibubu_edge_refusals_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            An edge's certificate sends too many wrong PINs or asks about too many phones, and is refused for now: the
            nodes' logs name it; if it was stolen, withdraw it
          runbook: "The leader's log names the edge. Stolen: `kibubu certificate withdraw`. Honest load: raise its allowance in the nodes' settings"
      - alert: KibubuSmsDown
        expr: up{job="sms"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The outbox does not answer: nobody gets a text; it goes on where it was once it runs again"
          runbook: "Read `journalctl -u kibubu-sms` and start it. Where another outbox stands by, that one sends meanwhile"
      - alert: KibubuSmsWait
        expr: |
          max(kibubu_sms_oldest_seconds) > 120 or max(kibubu_sms_feed_lag_entries) > 10000
            or max(kibubu_sms_queue_length / kibubu_sms_queue_limit_entries) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Texts wait: look at the SMS gateway"
          runbook: "`journalctl -u kibubu-sms` has the gateway's answers: check credit and key. If all are taken, raise senders or shards. Keep book_file"
      - alert: KibubuSmsFails
        expr: sum(rate(kibubu_sms_texts_total{outcome!="sent"}[5m])) > 0.5 * sum(rate(kibubu_sms_texts_total[5m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The SMS gateway takes less than half of the texts"
          runbook: "`journalctl -u kibubu-sms` has the gateway's answers: check credit, key and sender's name with the provider. Failed texts are tried again"
  - name: kibubu-settings-and-rates
    rules:
      - alert: KibubuSettingDiffers
        expr: max by (setting) (kibubu_setting_differs) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.setting }} is not the same on all nodes, so what is decided depends on who leads: `kibubu status` names
            the nodes
          runbook: "Give all nodes the same value, then `kibubu restart --rolling`"
      - alert: KibubuRateTooOld
        expr: max by (pair) (kibubu_rate_age_seconds) > on (pair) max by (pair) (kibubu_rate_age_max_seconds)
        labels: {severity: critical}
        annotations:
          summary: "No money can be sent abroad by {{ $labels.pair }}: its rate is older than its age_s_max, put a new one"
          runbook: "Get today's rate from the treasury and put it with `kibubu document put`"
      - alert: KibubuRateForgotten
        expr: max by (pair) (kibubu_rate_age_seconds) > 604800 unless on (pair) max by (pair) (kibubu_rate_age_max_seconds)
        labels: {severity: warning}
        annotations:
          summary: >-
            The rate {{ $labels.pair }} is older than a week and goes on being promised: put a new one, with an age_s_max
          runbook: "Get today's rate from the treasury and put it, with an age_s_max, by `kibubu document put`"
  - name: kibubu-felt  # do payments succeed, do texts arrive, is there room
    rules:
      - alert: KibubuPaymentsFail
        expr: |
          sum(rate(kibubu_payment_answers_total{fault="operator"}[5m]))
            > 0.05 * sum(rate(kibubu_payment_answers_total[5m]))
            and sum(increase(kibubu_payment_answers_total{fault="operator"}[5m])) > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            More than one payment in twenty fails for a reason of ours: `kibubu status` and kibubu:payments:rate1m by outcome
            say which
          runbook: "Run `kibubu status`, and look up the dashboard's most frequent refusal in docs/reference/statuses.md. Suspect the last change of tariff or tiers first"
      - alert: KibubuPinsAllWrong
        expr: |
          sum(rate(kibubu_pin_wrong_total[5m])) > 0.5 * sum(rate(kibubu_payments_total[5m]))
            and sum(increase(kibubu_pin_wrong_total[5m])) > 20
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            Most PINs are found wrong, and customers are being locked: if that began with another leader, its pin.key_file is
            not the cluster's: stop that node
          runbook: "Stop the leader; if PINs are right again, give it the other nodes' PIN key. If not, find the gateway that the tries come from"
      - alert: KibubuNodeFails
        expr: sum by (method) (increase(kibubu_calls_total{code="INTERNAL"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Calls of {{ $labels.method }} end in an error of the program: the node's log has it"
          runbook: "Keep the ERROR lines of `journalctl -u kibubu-node` for a bug report. If it goes on, restart that node so that another leads"
      - alert: KibubuHeldPaymentsEnd
        expr: max(kibubu_held_ending_transfers) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} of what the fraud check holds ends by itself within six hours, and is not paid, unless an analyst
            decides: `kibubu fraud queue`
          runbook: "Call the analyst on duty; what nobody decides goes back to its payer"
      - alert: KibubuNoRoom
        expr: kibubu_storage_room > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: >-
            Node {{ $labels.node }} takes no new work, for it has no room; when all have none, every payment is refused:
            `kibubu status` says what is full
          runbook: "Enlarge the disk or remove other files from it, never any of the node's data folder; it goes on by itself (docs/operate/hosts/growth.md)"
      - alert: KibubuNodeJoins
        expr: kibubu_raft_voter == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.node }} has lost its disk and still has no vote: until it has, the loss of another node stops all
            payments
          runbook: "Read its log and the leader's: a snapshot may lack room on either disk. Restart no other node meanwhile"
      - alert: KibubuQueueRefuses
        expr: sum by (queue) (increase(kibubu_queue_refusals_total{queue!~"pin|same_payment|pay_requests|validations|resends|reports"}[1m]) or increase(kibubu_queue_refusals_total{queue!~"pin|same_payment|pay_requests|validations|resends|reports"}[3m])) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: 'Callers are refused, for "{{ $labels.queue }}" is full'
          runbook: "Nothing that was refused has happened. If commits are slow, look at the nodes' disks; otherwise slow down the caller who sends most"
      - alert: KibubuSmsHearsNoNode
        expr: |
          timestamp(kibubu_sms_feed_heard_timestamp_seconds) - kibubu_sms_feed_heard_timestamp_seconds > 30
            unless kibubu_sms_queue_length >= kibubu_sms_queue_limit_entries
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            The outbox has heard no node for {{ $value | humanizeDuration }}: nobody gets a text of what is paid; look at its
            log, its certificate and the network
          runbook: "If `kibubu status` is well, read `journalctl -u kibubu-sms`, and check that its host reaches the nodes' port"
      - alert: KibubuSmsNotOneSender
        expr: round(sum(kibubu_sms_sending_info) or 0 * count(up{job="sms"}), 0.01) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} outboxes send instead of one: customers get no texts, or each of them twice"
          runbook: "More than one: set standby = true on all of them. Less: `journalctl -u kibubu-sms` says what each waits for"
      - alert: KibubuSmsTooOld
        expr: sum(increase(kibubu_sms_texts_total{outcome="too_old"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Texts were too old to be sent; they are kept for a week, and sent if the outbox's age_s_max is raised"
          runbook: "Mend the gateway first. If customers should still get them, raise age_s_max and restart the outbox that kept them"
      - alert: KibubuSmppDown
        expr: up{job="smpp"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The SMPP bridge does not answer: its phones get no menu"
          runbook: "Read `journalctl -u kibubu-smpp` and start the bridge"
      - alert: KibubuSmppUnbound
        expr: kibubu_smpp_bound == 0 or time() - kibubu_smpp_heard_timestamp_seconds > 120
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The SMPP bridge is not bound to the message centre: its phones get no menu"
          runbook: "The bridge's log has the centre's answer: check the VPN and the password, then call the network's operator"
      - alert: KibubuLabelsUnread
        expr: time() - kibubu_fraud_matured_read_timestamp_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The console cannot read the labels: nothing is known of the fraud model's calibration"
          runbook: "Read `journalctl -u kibubu-review`, and check its certificate and its way to the nodes; no payment depends on it"
      - alert: KibubuConsoleIndexIsOld
        expr: time() - (kibubu_review_index_timestamp_seconds > 0) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The console's index is behind: customer care does not find new payments by name or amount"
          runbook: "Read `journalctl -u kibubu-review`, and look at its disk. One that is made anew catches up by itself"
  - name: kibubu-days  # what is seen over days is looked at once a minute
    interval: 1m
    rules:
      # With service discovery, a process that is gone loses its `up` series instead of setting it to 0.
      - alert: KibubuServiceHasNoTarget
        expr: >-
          count by (job) (last_over_time(up{job=~"node|fraud|ussd_edge|api_edge|sms|smpp|review"}[6h]))
          unless count by (job) (up)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus no longer finds any process of the job {{ $labels.job }}"
          runbook: "Start the service, or correct Prometheus' service discovery. If you removed the service, silence this alert for six hours"
      - alert: KibubuPaymentsFall
        expr: |
          (sum(rate(kibubu_payments_total{outcome="ok"}[15m])) or vector(0))
            < 0.3 * sum(rate(kibubu_payments_total{outcome="ok"}[1h] offset 1w))
            and sum(rate(kibubu_payments_total{outcome="ok"}[1h] offset 1w)) > 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Far fewer payments succeed than at the same hour a week ago, whatever the reason"
          runbook: "Dial the service code. If the dashboard shows few USSD steps, call the gateway's operator; otherwise read its refusals. A holiday looks the same"
      - alert: KibubuRoomEnds
        expr: |
          predict_linear(kibubu_storage_free_bytes{where=~"disk|map"}[2d:1h], 14 * 86400) < 0
            and kibubu_storage_free_bytes offset 1d
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.where }} of node {{ $labels.node }} will be full within two weeks, and then payments are refused:
            give all nodes larger disks
          runbook: "Move old history away or enlarge the disks, one host after the other (docs/operate/hosts/growth.md)"
      - alert: KibubuNoBackup
        expr: time() - max(kibubu_backup_timestamp_seconds) > 129600
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: "No backup of the ledger is younger than two days"
          runbook: "Read `journalctl -u kibubu-backup`, mend the cause and take a backup now (docs/operate/hosts/backups.md)"
      # The copy of a ledger in which nothing has happened since is complete, however old.
      - alert: KibubuBackupIsOld
        expr: >-
          time() - max(kibubu_backup_checked_timestamp_seconds) > 3600
          and max(kibubu_raft_applied_position) > max(kibubu_backup_checked_position)
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "No copy that was checked by restoring it holds the last three hours of the ledger"
          runbook: "Read `journalctl -u kibubu-backup`; `kibubu status` shows a node that lags (docs/operate/hosts/backups.md)"
      - alert: KibubuBackupStoreDamaged
        expr: max(kibubu_backup_store_damaged) > 0
        labels: {severity: critical}
        annotations:
          summary: "The backup store has copies that cannot be read, and new backups may fail"
          runbook: "Run `kibubu backups list` and `kibubu backups repair` on a node's host (docs/operate/hosts/backups.md)"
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
          summary: "More than 2 % of the requests in {{ $labels.dialect }} fail by no fault of the businesses"
          runbook: "Run `kibubu status`. If the nodes are well, read `journalctl -u kibubu-api`; for older_release finish the nodes' upgrade"
      - alert: KibubuApiSlow
        expr: histogram_quantile(0.99, sum by (dialect, le) (rate(kibubu_api_request_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One request of a hundred in {{ $labels.dialect }} takes more than a second"
          runbook: "If commits are slow too, look at the nodes; if the edge uses a whole processor, add another edge"
      - alert: KibubuApiWrongCredentials
        expr: sum(kibubu:api_requests:rate1m{outcome="unauthenticated"}) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Many requests show a wrong credential: somebody guesses, or a business has missed a new secret"
          runbook: "Find the caller's address in your proxy's log; call the business if it is one of yours, otherwise block it there"
  - name: kibubu-callbacks
    interval: 1m
    rules:
      - alert: KibubuCallbacksWithoutEdge
        expr: sum(kibubu_callback_queue_length) > 0 and sum(increase(kibubu_callback_claims_total[2m]) or increase(kibubu_callback_claims_total[3m])) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Callbacks wait and no API edge asks for them: businesses do not hear of their payments"
          runbook: "Start an API edge, or read in `journalctl -u kibubu-api` why it claims none; callbacks are tried for three days"
      - alert: KibubuValidationsWithoutEdge
        expr: sum(increase(kibubu_validations_total{outcome="no_edge"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Payments were decided by their payee's default, because no API edge carried the question"
          runbook: "Start an API edge, and tell the businesses that validate payments to reconcile that time"
      - alert: KibubuCallbacksReachNobody
        expr: |
          sum by (instance) (increase(kibubu_api_callbacks_total{outcome="no_answer"}[10m])) > 100
            unless sum by (instance) (increase(kibubu_api_callbacks_total{outcome=~"delivered|refused"}[10m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No receiver answers this API edge: look at its name server, its firewall and callbacks.only_hosts"
          runbook: "On that host try a business's address with curl, and mend name server or firewall; the callbacks are tried again by themselves"
      - alert: KibubuCallbacksNotRendered
        expr: sum by (dialect) (increase(kibubu_api_callbacks_total{outcome="not_rendered"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "An API edge cannot make a dialect's callbacks: look at its log and its release"
          runbook: "Give all API edges the same release and dialects; keep the ERROR lines of `journalctl -u kibubu-api` for a bug report"
      - alert: KibubuCallbacksGivenUp
        expr: sum(increase(kibubu_callbacks_ended_total{state="failed"}[1h])) > 100
        labels: {severity: warning}
        annotations:
          summary: "Many callbacks were given up after three days; they can still be sent again"
          runbook: "Call the business whose address does not answer; once it does, have them sent again (docs/integrate/callbacks.md)"
  - name: kibubu-archive
    rules:
      - alert: KibubuArchiveNeedsRepair
        expr: kibubu_archive_problems > 0
        labels: {severity: critical}
        annotations:
          summary: "A file of old history is missing, damaged or foreign on node {{ $labels.node }}, or none can move"
          runbook: "`kibubu archive status` names it; copy the file from another node or a backup (docs/operate/hosts/growth.md)"
  - name: kibubu-keys
    rules:
      - alert: KibubuHttpsCertificateEnds
        expr: (kibubu_https_expires_timestamp_seconds - time()) / 86400 < 14
        labels: {severity: warning}
        annotations:
          summary: "The HTTPS certificate of {{ $labels.instance }} ends within two weeks"
          runbook: "Replace the files of https.cert and https.key; no restart is needed"
      - alert: KibubuFileRefused
        expr: kibubu_file_refused > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused its new files of {{ $labels.setting }}, and uses the former ones"
          runbook: "Its log says why (`journalctl -g 'not taken up'`); put good files there before it is restarted"
