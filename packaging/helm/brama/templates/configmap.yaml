{{- /*
One configuration file for each pod, with what identifies its node. The image has no shell that
could compute it. The pod template does not depend on these files, so a new id or a new learner
restarts no other pod: that could cost the majority while a voter is down.
*/ -}}
{{- $name := include "brama.name" . }}
{{- $domain := include "brama.domain" . }}
{{- $listen := ternary "[::]" "0.0.0.0" .Values.ipv6 }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "brama.labels" . | nindent 4 }}
data:
{{- range $pod, $id := include "brama.ids" . | fromJson }}
  {{ $pod }}.toml: |
    [node]
    id = {{ int64 $id }}
    client_listen = "{{ $listen }}:7401"
    peer_listen = "{{ $listen }}:7411"
    client_address = "{{ $pod }}.{{ $domain }}:7401"
    peer_address = "{{ $pod }}.{{ $domain }}:7411"

    [cluster]
    name = "{{ $.Values.clusterName }}"
    {{- if or (hasKey (include "brama.nodeIds" $ | fromJson) $pod) (hasPrefix (printf "%s-learner-" $name) $pod) }}
    join = [
      {{- range $ordinal := until (int $.Values.voters) }}
      {{- if ne $pod (printf "%s-%d" $name $ordinal) }}
      "{{ $name }}-{{ $ordinal }}.{{ $domain }}:7411",
      {{- end }}
      {{- end }}
    ]
    {{- else }}
    {{- /* Replaced voters stay in the list. Else the last one could create a cluster alone. */}}
    members = [
      {{- range $ordinal := until (int $.Values.voters) }}
      { id = {{ add $ordinal 1 }}, peer = "{{ $name }}-{{ $ordinal }}.{{ $domain }}:7411" },
      {{- end }}
    ]
    {{- end }}
    {{- if $.Values.tls.enabled }}

    [security]
    mode = "required"
    ca_file = "/etc/brama/tls/ca.crt"
    cert_file = "/etc/brama/tls/node{{ int64 $id }}.crt"
    key_file = "/etc/brama/tls/node{{ int64 $id }}.key"
    {{- end }}
{{- end }}
