# Scrapes the nodes of `brama init`, and evaluates the alerts. `brama init` writes this file and
# alerts.yml into its directory, beside ca.crt. There, with the nodes running:
#   brama token create prometheus --role observe --out prometheus.token
#   prometheus --config.file=prometheus.yml
# For nodes without [security], delete each scheme, tls_config and authorization.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

# To reach a pager, run Alertmanager as in docs/reference/metrics.md, and remove the `#` of the next
# line.
#alerting: { alertmanagers: [{ static_configs: [{ targets: ["127.0.0.1:9093"] }] }] }

scrape_configs:
  # The nodes, and sums over all circuits.
  - job_name: brama
    scheme: https
    tls_config: { ca_file: ca.crt }
    authorization: { credentials_file: prometheus.token }
    static_configs:
      - targets: &nodes ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]
  # Each circuit, unhealthy ones first.
  - job_name: brama-circuits
    metrics_path: /metrics/circuits
    params: { limit: ["1000"] }
    scheme: https
    tls_config: { ca_file: ca.crt }
    authorization: { credentials_file: prometheus.token }
    static_configs:
      - targets: *nodes
