# Alerts for Prometheus. The job of the nodes is `brama`, as in prometheus.yml. docs/metrics.md
# explains the metrics, docs/operations.md what to do.
groups:
  - name: brama
    rules:
      # Nothing can be written.
      - alert: BramaNoLeader
        expr: max(brama_raft_is_leader) == 0 or absent(brama_raft_is_leader)
        for: 10s
        labels: { severity: critical }
        annotations: { summary: "Brama has no leader, so circuits cannot change" }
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
      # A disk is almost full, full, or not responding. See docs/failures.md.
      - alert: BramaDisk
        expr: brama_disk_state{state!="ok"} == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The disk of {{ $labels.instance }} is {{ $labels.state }}" }
      # Two nodes have different states, because of faulty hardware or a bug. See docs/failures.md.
      - alert: BramaNodesDiffer
        expr: increase(brama_agreement_differences_total[1h]) > 0
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} found a node with another state" }
      # New circuits or clients will soon be rejected.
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
