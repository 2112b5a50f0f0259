{{/* The name of the voters' StatefulSet. It leaves room for suffixes and for a revision hash. */}}
{{- define "brama.name" -}}
{{- ternary .Release.Name (printf "%s-brama" .Release.Name) (contains "brama" .Release.Name) | trunc 44 | trimSuffix "-" -}}
{{- end -}}

{{- define "brama.selector" -}}
app.kubernetes.io/name: brama
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "brama.labels" -}}
{{ include "brama.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The domain of the pods: POD.DOMAIN is the address of one. */}}
{{- define "brama.domain" -}}
{{ include "brama.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "brama.secret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "brama.name" .)) }}
{{- end -}}

{{/* JSON: the node id of each pod. */}}
{{- define "brama.ids" -}}
{{- $name := include "brama.name" . -}}
{{- $ids := dict -}}
{{- range $ordinal := until (int .Values.voters) -}}
  {{- $_ := set $ids (printf "%s-%d" $name $ordinal) (add $ordinal 1) -}}
{{- end -}}
{{- range $ordinal := until (int .Values.learners) -}}
  {{- $_ := set $ids (printf "%s-learner-%d" $name $ordinal) (add $ordinal 101) -}}
{{- end -}}
{{- range $pod, $id := .Values.nodeIds -}}
  {{- if not (hasKey $ids $pod) -}}
    {{- fail (printf "nodeIds names %s, but the pods are %s" $pod (keys $ids | sortAlpha | join ", ")) -}}
  {{- end -}}
  {{- $_ := set $ids $pod (int64 $id) -}}
{{- end -}}
{{- if and (eq (int .Values.voters) 1) (hasKey (.Values.nodeIds | default dict) (printf "%s-0" $name)) -}}
  {{- fail "nodeIds names the only voter, which has no cluster to join" -}}
{{- end -}}
{{- $owners := dict -}}
{{- range $pod, $id := $ids -}}
  {{- with get $owners (toString $id) -}}
    {{- fail (printf "%s and %s both have the node id %d: give one an unused id in nodeIds" . $pod $id) -}}
  {{- end -}}
  {{- $_ := set $owners (toString $id) $pod -}}
{{- end -}}
{{- toJson $ids -}}
{{- end -}}

{{/* The value `config` as environment variables. */}}
{{- define "brama.settings" -}}
{{- range $section, $settings := .Values.config -}}
{{- range $key, $value := $settings -}}
{{- if or (has $section (list "node" "cluster")) (and (eq $section "security") (has $key (list "ca_file" "cert_file" "key_file"))) -}}
  {{- fail (printf "config.%s.%s cannot be set: the chart chooses it for each pod" $section $key) -}}
{{- end -}}
{{- if not (kindIs "invalid" $value) }}
- name: {{ printf "BRAMA_%s__%s" $section $key | upper }}
  {{- /* Only toJson writes large numbers without an exponent. Kubernetes reads $$ as $. */}}
  {{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ else if not (kindIs "string" $value) }}{{ $value = toJson $value }}{{ end }}
  value: {{ $value | replace "$" "$$" | quote }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
