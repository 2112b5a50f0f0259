# Alerts for Prometheus, with the two jobs of prometheus.yml. Several clusters must differ in one of
# the labels `job`, `cluster` and `namespace`. Give the last two to both jobs of a cluster.
# docs/reference/metrics.md has the metrics, docs/operate/troubleshooting.md the steps. `critical`
# is for a pager. The intervals of scrapes and of evaluations may be up to a minute.
groups:
  # Your dependencies. The labels `scope` and `circuit` name the circuit.
  - name: brama-circuits
    rules:
      # A node that is behind or has no majority can be out of date. It does not count while another
      # node of its cluster is up to date.
      - record: instance:brama_node:stale
        expr: >-
          group by (job, cluster, namespace, instance) (brama_raft_has_quorum == 0 or brama_raft_is_behind == 1)
          and on (job, cluster, namespace) (brama_raft_has_quorum == 1 unless brama_raft_is_behind == 1)
      - record: circuit:brama_circuit_mode:max
        expr: >-
          max by (job, cluster, namespace, scope, circuit, mode) (
            brama_circuit_mode unless on (cluster, namespace, instance) instance:brama_node:stale
          )
      # The start of the incident, which failed probes do not end. With a mode, an operator decides.
      - record: circuit:brama_circuit_incident_start_timestamp_seconds:min
        expr: >-
          min by (job, cluster, namespace, scope, circuit) (
            brama_circuit_incident_start_timestamp_seconds
            unless on (job, cluster, namespace, scope, circuit) circuit:brama_circuit_mode:max
            unless on (cluster, namespace, instance) instance:brama_node:stale
          )
      # Begins with an incident of 30 seconds, or with the third one in 10 minutes. Ends after 5
      # minutes without any, so a circuit that flaps has one alert. Each pause would reset a `for`.
      # The value is -1 if it flaps, else the seconds of the incident, and 0 after its end. A limit,
      # lasting suspensions and only client errors are incidents too, without being `down`.
      - alert: BramaCircuitOpen
        expr: >-
          (
            0 * (changes(circuit:brama_circuit_incident_start_timestamp_seconds:min[10m]) >= 2) - 1
            or clamp_min(time() - circuit:brama_circuit_incident_start_timestamp_seconds:min, 1)
            or 0 * last_over_time(circuit:brama_circuit_incident_start_timestamp_seconds:min[5m])
          )
          and last_over_time(circuit:brama_circuit_incident_start_timestamp_seconds:min[5m])
          and on (job, cluster, namespace, scope, circuit) (
            circuit:brama_circuit_incident_start_timestamp_seconds:min
              == circuit:brama_circuit_incident_start_timestamp_seconds:min offset 30s
            or changes(circuit:brama_circuit_incident_start_timestamp_seconds:min[10m]) >= 2
            or ALERTS{alertname="BramaCircuitOpen"}
          )
          unless on (job, cluster, namespace, scope, circuit) circuit:brama_circuit_mode:max
        labels: { severity: critical }
        annotations:
          summary: >-
            Circuit {{ with $labels.scope }}{{ . }} / {{ end }}{{ $labels.circuit }}
            {{ $own := printf "job=%q,cluster=%q,namespace=%q,scope=%q,circuit=%q" $labels.job $labels.cluster $labels.namespace $labels.scope $labels.circuit -}}
            {{ if printf "increase(brama_circuit_wrong_requests_total{%s}[6m]) > 0 unless on () increase(brama_circuit_calls_total{%s,outcome='rejected'}[6m]) > 0 unless on () last_over_time(brama_circuit_condition{%s,condition=~'down|limited'}[6m])" $own $own $own | query -}}
            {{ if gt $value 0.0 }}has been getting only client errors for {{ humanizeDuration $value }}{{ else }}got only client errors within the last minutes{{ end -}}
            {{ else if printf "last_over_time(brama_circuit_condition{%s,condition=~'limited|failing'}[6m]) unless on () last_over_time(brama_circuit_condition{%s,condition='down'}[6m])" $own $own | query -}}
            {{ if lt $value 0.0 }}rejects a part of its calls again and again{{ else if gt $value 0.0 }}has been rejecting a part of its calls for
            {{ humanizeDuration $value }}{{ else }}rejected a part of its calls within the last 5 minutes{{ end -}}
            {{ else if lt $value 0.0 }}opens again and again{{ else if gt $value 0.0 }}has been open for
            {{ humanizeDuration $value }}{{ else }}was open within the last 5 minutes{{ end }}
      # The share of calls that failed or were rejected in 5 minutes, if there were at least 20.
      - record: circuit:brama_circuit_unsuccessful_calls:ratio_rate5m
        expr: >-
          max by (job, cluster, namespace, scope, circuit) (sum without (outcome) (increase(brama_circuit_calls_total{outcome=~"failure|rejected"}[5m])))
          / (max by (job, cluster, namespace, scope, circuit) (sum without (outcome) (increase(brama_circuit_calls_total[5m]))) >= 20)
      # The same without the client errors of an adaptive circuit, which its dependency has answered.
      - record: circuit:brama_circuit_unanswered_calls:ratio_rate5m
        expr: >-
          circuit:brama_circuit_unsuccessful_calls:ratio_rate5m
          - max by (job, cluster, namespace, scope, circuit) (increase(brama_circuit_wrong_requests_total[5m]))
          / max by (job, cluster, namespace, scope, circuit) (sum without (outcome) (increase(brama_circuit_calls_total[5m])))
          or circuit:brama_circuit_unsuccessful_calls:ratio_rate5m
      # The failures are too few for the policy, some replicas are suspended, or a mode lets
      # calls pass. Begins above 10 % and ends below 5 %. After an incident it waits, because
      # BramaCircuitOpen may follow. The calls of a circuit that is forced open do not count.
      # With one scrape a minute, only `irate` has the two samples that it needs.
      - alert: BramaCircuitFailing
        expr: >-
          (
            circuit:brama_circuit_unanswered_calls:ratio_rate5m > 0.1
            and on (job, cluster, namespace, scope, circuit) (
              increase(brama_circuit_calls_total{outcome=~"failure|rejected"}[1m]) > 0
              or irate(brama_circuit_calls_total{outcome=~"failure|rejected"}[3m]) > 0
            )
            unless last_over_time(circuit:brama_circuit_incident_start_timestamp_seconds:min[3m])
          or
            circuit:brama_circuit_unanswered_calls:ratio_rate5m > 0.05
            and on (job, cluster, namespace, scope, circuit) ALERTS{alertname="BramaCircuitFailing", alertstate="firing"}
          )
          unless on (job, cluster, namespace, scope, circuit) ALERTS{alertname="BramaCircuitOpen"}
          unless on (job, cluster, namespace, scope, circuit) last_over_time(circuit:brama_circuit_mode:max{mode="forced_open"}[5m])
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ humanizePercentage $value }} of the calls of circuit {{ with $labels.scope }}{{ . }} / {{ end }}{{ $labels.circuit }} fail"
      # Somebody may have forgotten to end the mode.
      - alert: BramaCircuitForced
        expr: circuit:brama_circuit_mode:max{mode=~"forced_open|forced_closed"} == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Circuit {{ with $labels.scope }}{{ . }} / {{ end }}{{ $labels.circuit }} is still {{ $labels.mode }}"
      # Raise `limit` in prometheus.yml, or see the page Targets of Prometheus for the error.
      - alert: BramaCircuitMetricsIncomplete
        expr: >-
          min by (job, cluster, namespace) (
            brama_circuit_metrics_omitted unless on (cluster, namespace, instance) instance:brama_node:stale
          ) > 0
          or max by (job, cluster, namespace) (
            up{job="brama-circuits"} or up and on (job, cluster, namespace, instance) last_over_time(brama_circuit_metrics_omitted[7d])
          ) == 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "Some circuits have no metrics, so no alert can name them" }
  # Brama itself.
  - name: brama
    rules:
      # The nodes: the targets of the job `brama`, and others that were nodes within a week.
      - record: instance:brama_node:up
        expr: up{job="brama"} or up and on (job, cluster, namespace, instance) last_over_time(brama_ready[7d])
      # Nothing can be written. A cluster whose targets have vanished counts for another hour.
      - alert: BramaNoLeader
        expr: >-
          group by (job, cluster, namespace) (
            brama_raft_is_leader or instance:brama_node:up or last_over_time(brama_raft_is_leader[1h]) unless on (instance) up
          )
          unless on (job, cluster, namespace) (brama_raft_is_leader == 1 unless brama_raft_has_quorum == 0)
          or on () absent(brama_raft_is_leader)
        for: 10s
        labels: { severity: critical }
        annotations: { summary: "Brama has no leader, so circuits cannot change" }
      # The nodes have lost their data, or were restored: circuits, webhooks and revocations of tokens
      # may be gone. Lasts for an hour, if Prometheus has seen another id within a week.
      - alert: BramaNewCluster
        expr: >-
          group by (job, cluster, namespace, cluster_id) (last_over_time(brama_node_info{cluster_id!=""}[5m]))
          unless on (job, cluster, namespace, cluster_id) last_over_time(brama_node_info[7d] offset 1h)
          and on (job, cluster, namespace) count by (job, cluster, namespace) (
            group by (job, cluster, namespace, cluster_id) (last_over_time(brama_node_info{cluster_id!=""}[7d]))
          ) > 1
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the new id {{ $labels.cluster_id }}: it was restored, or has lost its state"
      # One more failure may stop the cluster.
      - alert: BramaNodeNotReady
        expr: brama_ready == 0 or instance:brama_node:up == 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} is down or not ready" }
      # A member does not respond to the leader, or does not replicate.
      - alert: BramaPeerBehind
        expr: >-
          max by (job, cluster, namespace, peer) (
            (brama_raft_peer_behind_seconds > 60 or brama_raft_peer_silence_seconds > 60)
            unless on (cluster, namespace, instance) instance:brama_node:stale
          )
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "Node {{ $labels.peer }} does not respond to the leader, or does not replicate" }
      # Open circuits become half-open too late. On a healthy cluster 99 % are less than 20 ms late.
      - alert: BramaTimersLate
        expr: histogram_quantile(0.99, sum by (job, cluster, namespace, le) (rate(brama_timer_lateness_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Open circuits become half-open too late" }
      - alert: BramaTimersStuck
        expr: >-
          max by (job, cluster, namespace) (
            brama_timer_overdue_seconds unless on (cluster, namespace, instance) instance:brama_node:stale
          ) > 5
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Open circuits do not become half-open" }
      # A disk is almost full, full, or not responding. See docs/operate/troubleshooting.md.
      - alert: BramaDisk
        expr: brama_disk_state{state!="ok"} == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The disk of {{ $labels.instance }} is {{ $labels.state }}" }
      # Two nodes have different states, because of faulty hardware or a bug. See
      # docs/operate/troubleshooting.md.
      - alert: BramaNodesDiffer
        expr: increase(brama_agreement_differences_total[1h]) > 0
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} found a node with another state" }
      # New circuits or streams will soon be rejected, or reports of new sessions can count twice.
      - alert: BramaNearLimit
        expr: >-
          max by (job, cluster, namespace) (
            (
              sum without (state) (brama_circuits) > ignoring (limit) 0.9 * brama_cluster_limit{limit="circuits"}
              or brama_sessions > ignoring (limit) 0.9 * brama_cluster_limit{limit="sessions"}
            )
            unless on (cluster, namespace, instance) instance:brama_node:stale
          )
          or brama_subscribers > on (job, cluster, namespace, instance) 0.9 * brama_node_limit{limit="subscribers"}
          or brama_connections > on (job, cluster, namespace, instance) 0.9 * brama_node_limit{limit="connections"}
        labels: { severity: warning }
        annotations: { summary: "A limit is almost reached, so new circuits or clients will be refused" }
      # New connections will soon fail.
      - alert: BramaDescriptors
        expr: process_open_fds > 0.9 * process_max_fds and instance:brama_node:up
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
      # The start of the last 14 days of a certificate, or of the last quarter of a shorter life.
      - record: instance:brama_certificate_warning_time:seconds
        expr: brama_certificate_warning_time_seconds > 0
      # Then nobody can connect. See docs/operate/security.md.
      - alert: BramaCertificateExpires
        expr: brama_certificate_expiry_time_seconds - time() and instance:brama_certificate_warning_time:seconds < time()
        labels: { severity: warning }
        annotations: { summary: "The certificate of {{ $labels.instance }} expires in {{ humanizeDuration $value }}" }
      # Services whose token has expired decide without the cluster. The metric also counts
      # refused certificates, a replaced CA and the mode `migrate`. Left out are nodes without TLS,
      # which need no tokens, and the warning of the alert above.
      - alert: BramaSecurityWarning
        expr: >-
          max by (job, cluster, namespace) (
            brama_security_warnings > (instance:brama_certificate_warning_time:seconds < bool time())
            unless on (cluster, namespace, instance) instance:brama_node:stale
          )
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "A token expires soon, or security has another warning: `brama cluster status` names it" }
      # `brama webhook list` has the error.
      - alert: BramaWebhookFailing
        expr: >-
          max by (job, cluster, namespace, state) (
            brama_webhooks{state!="ok"} unless on (cluster, namespace, instance) instance:brama_node:stale
          ) > 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "A webhook is {{ $labels.state }}, so its receiver gets no incidents" }
      # The backlog of a webhook was full. Its receiver gets a message about the gap.
      - alert: BramaWebhookMissed
        expr: max by (job, cluster, namespace) (increase(brama_webhook_missed_total[1h])) > 0
        labels: { severity: warning }
        annotations: { summary: "A webhook has missed changes: `brama incidents` lists them" }
      # Two regular backups in a row are missing. The log of the node has the reason.
      - alert: BramaBackupOld
        expr: time() - brama_backup_last_success_timestamp_seconds > 2 * (brama_backup_interval_seconds > 0)
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has written no backup for {{ humanizeDuration $value }}" }
