# Alerts for Prometheus. The jobs are `brama` and `brama-circuits`, as in prometheus.yml.
# docs/reference/metrics.md explains the metrics, docs/operate/operations.md what to do. `critical`
# is for a pager.
groups:
  # Your dependencies. The labels `scope` and `circuit` name the circuit. Each node has all circuits;
  # one without a majority can be out of date, so it does not count.
  - name: brama-circuits
    rules:
      # The start of the incident, which failed probes do not end. With a mode, an operator decides.
      - record: circuit:brama_circuit_incident_start_timestamp_seconds:min
        expr: >-
          min by (scope, circuit) (
            brama_circuit_incident_start_timestamp_seconds
            unless on (scope, circuit) brama_circuit_mode
            unless on (instance) (brama_raft_has_quorum == 0 and on () max(brama_raft_has_quorum) == 1)
          )
      # Begins with an incident of 30 seconds, or with the third one in 10 minutes. Ends after 5
      # minutes without any, so a circuit that flaps has one alert. Each pause would reset a `for`.
      # The value is -1 if it flaps, else the seconds of the incident, and 0 after its end.
      - alert: BramaCircuitOpen
        expr: >-
          (
            0 * (changes(circuit:brama_circuit_incident_start_timestamp_seconds:min[10m]) >= 2) - 1
            or clamp_min(time() - circuit:brama_circuit_incident_start_timestamp_seconds:min, 1)
            or 0 * last_over_time(circuit:brama_circuit_incident_start_timestamp_seconds:min[5m])
          )
          and last_over_time(circuit:brama_circuit_incident_start_timestamp_seconds:min[5m])
          and on (scope, circuit) (
            circuit:brama_circuit_incident_start_timestamp_seconds:min
              == circuit:brama_circuit_incident_start_timestamp_seconds:min offset 30s
            or changes(circuit:brama_circuit_incident_start_timestamp_seconds:min[10m]) >= 2
            or ALERTS{alertname="BramaCircuitOpen"}
          )
          unless on (scope, circuit) brama_circuit_mode
        labels: { severity: critical }
        annotations:
          summary: >-
            Circuit {{ with $labels.scope }}{{ . }} / {{ end }}{{ $labels.circuit }}
            {{ if lt $value 0.0 }}opens again and again{{ else if gt $value 0.0 }}has been open for
            {{ humanizeDuration $value }}{{ else }}was open within the last 5 minutes{{ end }}
      # The share of calls that failed or were rejected in 5 minutes, if there were at least 20.
      - record: circuit:brama_circuit_unsuccessful_calls:ratio_rate5m
        expr: >-
          max by (scope, circuit) (sum without (outcome) (increase(brama_circuit_calls_total{outcome=~"failure|rejected"}[5m])))
          / (max by (scope, circuit) (sum without (outcome) (increase(brama_circuit_calls_total[5m]))) >= 20)
      # The failures are too few for the policy, some replicas have stopped calling, or a mode lets
      # calls pass. Begins above 10 % and ends below 5 %. After an incident it waits, because
      # BramaCircuitOpen may follow. The calls of a circuit that is forced open do not count.
      - alert: BramaCircuitFailing
        expr: >-
          (
            circuit:brama_circuit_unsuccessful_calls:ratio_rate5m > 0.1
            and on (scope, circuit) increase(brama_circuit_calls_total{outcome=~"failure|rejected"}[1m]) > 0
            unless last_over_time(circuit:brama_circuit_incident_start_timestamp_seconds:min[3m])
          or
            circuit:brama_circuit_unsuccessful_calls:ratio_rate5m > 0.05
            and on (scope, circuit) ALERTS{alertname="BramaCircuitFailing", alertstate="firing"}
          )
          unless on (scope, circuit) ALERTS{alertname="BramaCircuitOpen"}
          unless on (scope, circuit) last_over_time(brama_circuit_mode{mode="forced_open"}[5m])
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ humanizePercentage $value }} of the calls of circuit {{ with $labels.scope }}{{ . }} / {{ end }}{{ $labels.circuit }} fail"
      # Somebody may have forgotten to end the mode.
      - alert: BramaCircuitForced
        expr: max by (scope, circuit, mode) (brama_circuit_mode{mode=~"forced_open|forced_closed"}) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Circuit {{ with $labels.scope }}{{ . }} / {{ end }}{{ $labels.circuit }} is still {{ $labels.mode }}"
      # Raise `limit` in prometheus.yml, or see the page Targets of Prometheus for the error.
      - alert: BramaCircuitMetricsIncomplete
        expr: min(brama_circuit_metrics_omitted) > 0 or max(up{job="brama-circuits"}) == 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "Some circuits have no metrics, so no alert can name them" }
  # Brama itself.
  - name: brama
    rules:
      # Nothing can be written.
      - alert: BramaNoLeader
        expr: max(brama_raft_is_leader) == 0 or absent(brama_raft_is_leader)
        for: 10s
        labels: { severity: critical }
        annotations: { summary: "Brama has no leader, so circuits cannot change" }
      # The nodes have lost their data, or were restored: circuits, webhooks and revocations of tokens
      # may be gone. Lasts for an hour, if Prometheus has seen another id within a week.
      - alert: BramaNewCluster
        expr: >-
          group by (job, cluster, cluster_id) (last_over_time(brama_node_info{cluster_id!=""}[5m]))
          unless on (job, cluster, cluster_id) last_over_time(brama_node_info[7d] offset 1h)
          and on (job, cluster) count by (job, cluster) (
            group by (job, cluster, cluster_id) (last_over_time(brama_node_info{cluster_id!=""}[7d]))
          ) > 1
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the new id {{ $labels.cluster_id }}: it was restored, or has lost its state"
      # One more failure may stop the cluster.
      - alert: BramaNodeNotReady
        expr: brama_ready == 0 or up{job="brama"} == 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} is down or not ready" }
      # A member does not respond to the leader, or does not replicate.
      - alert: BramaPeerBehind
        expr: max by (peer) (brama_raft_peer_behind_seconds) > 60 or max by (peer) (brama_raft_peer_silence_seconds) > 60
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "Node {{ $labels.peer }} does not respond to the leader, or does not replicate" }
      # Open circuits become half-open too late. On a healthy cluster 99 % are less than 20 ms late.
      - alert: BramaTimersLate
        expr: histogram_quantile(0.99, sum by (le) (rate(brama_timer_lateness_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Open circuits become half-open too late" }
      - alert: BramaTimersStuck
        expr: max(brama_timer_overdue_seconds) > 5
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Open circuits do not become half-open" }
      # A disk is almost full, full, or not responding. See docs/operate/failures.md.
      - alert: BramaDisk
        expr: brama_disk_state{state!="ok"} == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The disk of {{ $labels.instance }} is {{ $labels.state }}" }
      # Two nodes have different states, because of faulty hardware or a bug. See
      # docs/operate/failures.md.
      - alert: BramaNodesDiffer
        expr: increase(brama_agreement_differences_total[1h]) > 0
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} found a node with another state" }
      # New circuits or streams will soon be rejected, or reports of new sessions can count twice.
      - alert: BramaNearLimit
        expr: >-
          max(sum by (instance) (brama_circuits)) > 0.9 * max(brama_cluster_limit{limit="circuits"})
          or max(brama_sessions) > 0.9 * max(brama_cluster_limit{limit="sessions"})
          or brama_subscribers > on (instance) 0.9 * brama_node_limit{limit="subscribers"}
          or brama_connections > on (instance) 0.9 * brama_node_limit{limit="connections"}
        labels: { severity: warning }
        annotations: { summary: "A limit is almost reached, so new circuits or clients will be refused" }
      # New connections will soon fail.
      - alert: BramaDescriptors
        expr: process_open_fds{job="brama"} > 0.9 * process_max_fds{job="brama"}
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} will soon run out of file descriptors" }
      # The node refuses reports, because it gets more than it can process. Clients send them again.
      - alert: BramaOverloaded
        expr: rate(brama_refusals_total{reason="OVERLOADED"}[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} gets more calls than it can process" }
      # Circuits work without history. The log of the node has the reason.
      - alert: BramaHistory
        expr: brama_history_state{state=~"no_space|failed"} == 1
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} records no history: {{ $labels.state }}" }
      # Then nobody can connect. See security.md.
      - alert: BramaCertificateExpires
        expr: (brama_certificate_expiry_time_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations: { summary: "The certificate of {{ $labels.instance }} expires in {{ humanizeDuration $value }}" }
      # `brama webhook list` has the error.
      - alert: BramaWebhookFailing
        expr: max by (state) (brama_webhooks{state!="ok"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "A webhook is {{ $labels.state }}, so its receiver gets no incidents" }
      # The backlog of a webhook was full. Its receiver gets a message about the gap.
      - alert: BramaWebhookMissed
        expr: max(increase(brama_webhook_missed_total[1h])) > 0
        labels: { severity: warning }
        annotations: { summary: "A webhook has missed changes: `brama incidents` lists them" }
      # Two regular backups in a row are missing. The log of the node has the reason.
      - alert: BramaBackupOld
        expr: time() - brama_backup_last_success_timestamp_seconds > 2 * (brama_backup_interval_seconds > 0)
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has written no backup for {{ humanizeDuration $value }}" }
