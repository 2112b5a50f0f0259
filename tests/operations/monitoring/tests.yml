# For `promtool test rules`: alerts whose causes a test cannot make, or only in a long time.
rule_files: [../../../config/prometheus/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'brama_agreement_differences_total{instance="10.0.0.2:7401", job="brama"}'
        values: "0 0 1 1 1"
      - series: 'brama_raft_is_leader{instance="10.0.0.2:7401", job="brama"}'
        values: "1 1 1 1 1"
      - series: 'brama_refusals_total{instance="10.0.0.2:7401", job="brama", reason="OVERLOADED"}'
        values: "0+600x20"
      # The first one has no certificate. That of the second one expires 14 days after the start.
      - series: 'brama_certificate_expiry_time_seconds{instance="10.0.0.1:7401", job="brama"}'
        values: "0x20"
      - series: 'brama_certificate_expiry_time_seconds{instance="10.0.0.2:7401", job="brama"}'
        values: "1209600x20"
      - series: 'brama_certificate_warning_time_seconds{instance="10.0.0.1:7401", job="brama"}'
        values: "0x20"
      - series: 'brama_certificate_warning_time_seconds{instance="10.0.0.2:7401", job="brama"}'
        values: "1x20"
    alert_rule_test:
      - alertname: BramaNodesDiffer
        eval_time: 1m
      - alertname: BramaNodesDiffer
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "10.0.0.2:7401", job: brama }
            exp_annotations: { summary: "10.0.0.2:7401 found a node with another state" }
      - alertname: BramaOverloaded
        eval_time: 4m
      - alertname: BramaOverloaded
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "10.0.0.2:7401", job: brama, reason: OVERLOADED }
            exp_annotations: { summary: "10.0.0.2:7401 gets more calls than it can process" }
      - alertname: BramaCertificateExpires
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "10.0.0.2:7401", job: brama }
            exp_annotations: { summary: "The certificate of 10.0.0.2:7401 expires in 13d 23h 56m 0s" }
  # Circuits. The third node has lost the majority, and has not seen the end of the incident of `old`.
  - interval: 1m
    input_series:
      - { series: 'brama_raft_has_quorum{instance="1"}', values: "1x70" }
      - { series: 'brama_raft_has_quorum{instance="3"}', values: "0x70" }
      - { series: 'brama_circuit_incident_start_timestamp_seconds{instance="3", circuit="old"}', values: "0x70" }
      - { series: 'brama_circuit_incident_start_timestamp_seconds{instance="1", scope="shop", circuit="pay"}', values: "0x70" }
      - { series: 'brama_circuit_incident_start_timestamp_seconds{instance="3", scope="shop", circuit="pay"}', values: "0x70" }
      - { series: 'brama_circuit_calls_total{instance="1", scope="shop", circuit="pay", outcome="failure"}', values: "0+10x70" }
      - { series: 'brama_circuit_incident_start_timestamp_seconds{instance="1", circuit="held"}', values: "0x70" }
      - { series: 'brama_circuit_mode{instance="1", circuit="held", mode="forced_open"}', values: "1x70" }
      - { series: 'brama_circuit_mode{instance="1", circuit="tried", mode="metrics_only"}', values: "1x70" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="search", outcome="failure"}', values: "0+28x70" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="search", outcome="success"}', values: "0+72x70" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="search", outcome="rejected"}', values: "0+500x70" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="rare", outcome="failure"}', values: "0+1x70" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="noisy", outcome="failure"}', values: "0+5x70" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="noisy", outcome="success"}', values: "0+95x70" }
      - { series: 'brama_circuit_metrics_omitted{instance="1"}', values: "0x20 7x50" }
      - { series: 'brama_webhooks{instance="1", state="ok"}', values: "1x70" }
      - { series: 'brama_webhooks{instance="1", state="failing"}', values: "0x20 1x50" }
      - { series: 'brama_webhook_missed_total{instance="1"}', values: "0x20 40x50" }
    alert_rule_test:
      - alertname: BramaCircuitOpen
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, scope: shop, circuit: pay }
            exp_annotations: { summary: "Circuit shop / pay has been open for 3m 0s" }
      - alertname: BramaCircuitFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, circuit: search }
            exp_annotations: { summary: "88% of the calls of circuit search fail" }
      - { alertname: BramaCircuitForced, eval_time: 50m }
      - alertname: BramaCircuitForced
        eval_time: 65m
        exp_alerts:
          - exp_labels: { severity: warning, circuit: held, mode: forced_open }
            exp_annotations: { summary: "Circuit held is still forced_open" }
      - { alertname: BramaCircuitMetricsIncomplete, eval_time: 20m }
      - alertname: BramaCircuitMetricsIncomplete
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "Some circuits have no metrics, so no alert can name them" }
      - { alertname: BramaWebhookFailing, eval_time: 20m }
      - alertname: BramaWebhookFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, state: failing }
            exp_annotations: { summary: "A webhook is failing, so its receiver gets no incidents" }
      - { alertname: BramaWebhookMissed, eval_time: 20m }
      - alertname: BramaWebhookMissed
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "A webhook has missed changes: `brama incidents` lists them" }
  # Backups every 10 minutes. The first node writes none by design, and those of the third one fail.
  - interval: 1m
    input_series:
      - { series: 'brama_backup_interval_seconds{instance="1"}', values: "0x40" }
      - { series: 'brama_backup_last_success_timestamp_seconds{instance="1"}', values: "0x40" }
      - { series: 'brama_backup_interval_seconds{instance="2"}', values: "600x40" }
      - { series: 'brama_backup_last_success_timestamp_seconds{instance="2"}', values: "0x9 600x9 1200x9 1800x9" }
      - { series: 'brama_backup_interval_seconds{instance="3"}', values: "600x40" }
      - { series: 'brama_backup_last_success_timestamp_seconds{instance="3"}', values: "0x40" }
    alert_rule_test:
      - { alertname: BramaBackupOld, eval_time: 20m }
      - alertname: BramaBackupOld
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "3" }
            exp_annotations: { summary: "3 has written no backup for 35m 0s" }
  # Rejected calls count, unless an operator has forced the circuit open.
  - interval: 1m
    input_series:
      - { series: 'brama_circuit_calls_total{instance="1", circuit="zone", outcome="rejected"}', values: "0+30x20" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="zone", outcome="success"}', values: "0+70x20" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="held", outcome="rejected"}', values: "0+30x20" }
      - { series: 'brama_circuit_mode{instance="1", circuit="held", mode="forced_open"}', values: "1x20" }
    alert_rule_test:
      - alertname: BramaCircuitFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, circuit: zone }
            exp_annotations: { summary: "30% of the calls of circuit zone fail" }
  # The client errors of an adaptive circuit do not count, unless they are an incident.
  - interval: 1m
    input_series:
      - { series: 'brama_circuit_calls_total{instance="1", circuit="lookup", outcome="failure"}', values: "0+90x20" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="lookup", outcome="success"}', values: "0+10x20" }
      - { series: 'brama_circuit_wrong_requests_total{instance="1", circuit="lookup"}', values: "0+88x20" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="mixed", outcome="failure"}', values: "0+50x20" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="mixed", outcome="success"}', values: "0+50x20" }
      - { series: 'brama_circuit_wrong_requests_total{instance="1", circuit="mixed"}', values: "0+25x20" }
      - { series: 'brama_circuit_calls_total{instance="1", circuit="model", outcome="failure"}', values: "0+50x20" }
      - { series: 'brama_circuit_wrong_requests_total{instance="1", circuit="model"}', values: "0+50x20" }
      - { series: 'brama_circuit_condition{instance="1", circuit="model", condition="failing"}', values: "1x20" }
      - { series: 'brama_circuit_incident_start_timestamp_seconds{instance="1", circuit="model"}', values: "0x20" }
    alert_rule_test:
      - alertname: BramaCircuitFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, circuit: mixed }
            exp_annotations: { summary: "25% of the calls of circuit mixed fail" }
      - alertname: BramaCircuitOpen
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, circuit: model }
            exp_annotations: { summary: "Circuit model has been getting only client errors for 3m 0s" }
  # The cluster `lost` is down for two hours and returns with another id. `kept` restarts, one node of
  # `late` waits without an id, and `first` is installed.
  - interval: 1m
    input_series:
      - { series: 'brama_node_info{job="brama", instance="1", cluster="lost", cluster_id="aa"}', values: "1x90 stale" }
      - { series: 'brama_node_info{job="brama", instance="1", cluster="lost", cluster_id="bb"}', values: "_x210 1x90" }
      - { series: 'brama_node_info{job="brama", instance="2", cluster="lost", cluster_id="bb"}', values: "_x212 1x88" }
      - { series: 'brama_node_info{job="brama", instance="3", cluster="kept", cluster_id="cc"}', values: "1x90 stale _x118 1x90" }
      - { series: 'brama_node_info{job="brama", instance="4", cluster="late", cluster_id="dd"}', values: "1x300" }
      - { series: 'brama_node_info{job="brama", instance="5", cluster="late"}', values: "_x210 1x90" }
      - { series: 'brama_node_info{job="brama", instance="6", cluster="first", cluster_id="ee"}', values: "_x210 1x90" }
    alert_rule_test:
      - { alertname: BramaNewCluster, eval_time: 10m }
      - { alertname: BramaNewCluster, eval_time: 200m }
      - alertname: BramaNewCluster
        eval_time: 215m
        exp_alerts:
          - exp_labels: { severity: critical, job: brama, cluster: lost, cluster_id: bb }
            exp_annotations: { summary: "Cluster lost has the new id bb: it was restored, or has lost its state" }
      - { alertname: BramaNewCluster, eval_time: 275m }
  # After 20 minutes, a token of `token` and of `both` has a warning. The certificates of `both` and
  # of `certificate` expire in a week, and `plain` has none.
  - interval: 1m
    input_series:
      - { series: 'brama_security_warnings{cluster="token", instance="1"}', values: "0x20 1x20" }
      - { series: 'brama_security_warnings{cluster="token", instance="2"}', values: "0x20 1x20" }
      - { series: 'brama_certificate_expiry_time_seconds{cluster="token", instance="1"}', values: "90000000x40" }
      - { series: 'brama_certificate_warning_time_seconds{cluster="token", instance="1"}', values: "88790400x40" }
      - { series: 'brama_certificate_expiry_time_seconds{cluster="token", instance="2"}', values: "90000000x40" }
      - { series: 'brama_certificate_warning_time_seconds{cluster="token", instance="2"}', values: "88790400x40" }
      - { series: 'brama_security_warnings{cluster="both", instance="3"}', values: "1x20 2x20" }
      - { series: 'brama_certificate_expiry_time_seconds{cluster="both", instance="3"}', values: "604800x40" }
      - { series: 'brama_certificate_warning_time_seconds{cluster="both", instance="3"}', values: "1x40" }
      - { series: 'brama_security_warnings{cluster="certificate", instance="4"}', values: "1x40" }
      - { series: 'brama_certificate_expiry_time_seconds{cluster="certificate", instance="4"}', values: "604800x40" }
      - { series: 'brama_certificate_warning_time_seconds{cluster="certificate", instance="4"}', values: "1x40" }
      - { series: 'brama_security_warnings{cluster="plain", instance="5"}', values: "2x40" }
      - { series: 'brama_certificate_expiry_time_seconds{cluster="plain", instance="5"}', values: "0x40" }
      - { series: 'brama_certificate_warning_time_seconds{cluster="plain", instance="5"}', values: "0x40" }
    alert_rule_test:
      - { alertname: BramaSecurityWarning, eval_time: 20m }
      - alertname: BramaSecurityWarning
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: token }
            exp_annotations: &security { summary: "A token expires soon, or security has another warning: `brama cluster status` names it" }
          - exp_labels: { severity: warning, cluster: both }
            exp_annotations: *security
  # A certificate for an hour warns in its last quarter, and hides no other warning before.
  - interval: 1m
    input_series:
      - { series: 'brama_certificate_expiry_time_seconds{instance="1"}', values: "3600x60" }
      - { series: 'brama_certificate_warning_time_seconds{instance="1"}', values: "2700x60" }
      - { series: 'brama_security_warnings{instance="1"}', values: "1x60" }
    alert_rule_test:
      - { alertname: BramaCertificateExpires, eval_time: 44m }
      - alertname: BramaSecurityWarning
        eval_time: 44m
        exp_alerts: [{ exp_labels: { severity: warning }, exp_annotations: *security }]
      - alertname: BramaCertificateExpires
        eval_time: 50m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "1" }
            exp_annotations: { summary: "The certificate of 1 expires in 10m 0s" }
      - { alertname: BramaSecurityWarning, eval_time: 50m }
  # Most clients of `a"b` are suspended, which is no opening. `dead` fails, and then opens.
  - interval: 1m
    input_series:
      - { series: 'brama_circuit_incident_start_timestamp_seconds{circuit="a\"b"}', values: "0x3 stale" }
      - { series: 'brama_circuit_condition{circuit="a\"b", condition="failing"}', values: "1x3 stale" }
      - { series: 'brama_circuit_incident_start_timestamp_seconds{circuit="dead"}', values: "_ 60x2 stale" }
      - { series: 'brama_circuit_condition{circuit="dead", condition="failing"}', values: "1 stale" }
      - { series: 'brama_circuit_condition{circuit="dead", condition="down"}', values: "_ 1x2 stale" }
    alert_rule_test:
      - alertname: BramaCircuitOpen
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, circuit: 'a"b' }
            exp_annotations: { summary: 'Circuit a"b has been rejecting a part of its calls for 3m 0s' }
          - exp_labels: { severity: critical, circuit: dead }
            exp_annotations: { summary: "Circuit dead has been open for 2m 0s" }
      - alertname: BramaCircuitOpen
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, circuit: 'a"b' }
            exp_annotations: { summary: 'Circuit a"b rejected a part of its calls within the last 5 minutes' }
          - exp_labels: { severity: critical, circuit: dead }
            exp_annotations: { summary: "Circuit dead was open within the last 5 minutes" }
