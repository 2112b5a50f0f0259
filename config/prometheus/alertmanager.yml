# Sends the alerts of alerts.yml on: critical ones to PagerDuty, the others to Slack.
# docs/reference/metrics.md has the steps. Needs Alertmanager 0.25 or later, and two files in its
# working directory:
#   pagerduty.key   the integration key of a service with the Events API v2
#   slack.url       the URL of an incoming webhook
global:
  pagerduty_url: https://events.pagerduty.com/v2/enqueue

route:
  receiver: chat
  # One incident of the pager for each circuit, and one for each other kind of alert of a cluster.
  group_by: [alertname, job, cluster, namespace, scope, circuit]
  group_wait: 10s
  group_interval: 1m
  repeat_interval: 4h
  routes:
    - matchers: ['severity="critical"']
      receiver: pager

receivers:
  - name: pager
    pagerduty_configs:
      - routing_key_file: pagerduty.key
        severity: critical
        # Ends with the labels of the cluster.
        description: >-
          {{ range $i, $alert := .Alerts }}{{ if $i }}; {{ end }}{{ $alert.Annotations.summary }}{{ end }}
          {{- with .GroupLabels.Remove (stringSlice "alertname" "scope" "circuit") }} ({{ .Values | join ", " }}){{ end }}
  - name: chat
    slack_configs:
      - api_url_file: slack.url
        send_resolved: true
        title: >-
          {{ .Status }}: {{ .GroupLabels.alertname }}
          {{- with .GroupLabels.Remove (stringSlice "alertname" "scope" "circuit") }} ({{ .Values | join ", " }}){{ end }}
        fallback: "{{ .Status }}: {{ .GroupLabels.alertname }}"
        # Escaped, so that the name of a circuit cannot mention anybody.
        text: |-
          {{ range .Alerts }}{{ .Annotations.summary | reReplaceAll "&" "&amp;" | reReplaceAll "<" "&lt;" | reReplaceAll ">" "&gt;" }}
          {{ end }}

# Without a leader, no timer fires.
inhibit_rules:
  - source_matchers: ['alertname="BramaNoLeader"']
    target_matchers: ['alertname="BramaTimersStuck"']
    equal: [job, cluster, namespace]
