{{/* The name of the voters' StatefulSet. It leaves room for suffixes and for a revision hash. */}}
{{- define "brama.name" -}}
{{- $app := include "brama.app" . -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $app) (contains $app .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 44 | trimSuffix "-" -}}
{{- end -}}

{{- define "brama.app" -}}
{{ .Values.nameOverride | default "brama" }}
{{- end -}}

{{- define "brama.selector" -}}
app.kubernetes.io/name: {{ include "brama.app" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "brama.labels" -}}
{{ include "brama.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with include "brama.commonLabels" . | fromJson }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* JSON: the value `commonLabels`, without the labels that the chart sets. */}}
{{- define "brama.commonLabels" -}}
{{- $labels := omit (.Values.commonLabels | default dict) "helm.sh/chart" -}}
{{- range list "name" "instance" "component" "version" "managed-by" -}}
  {{- $_ := unset $labels (printf "app.kubernetes.io/%s" .) -}}
{{- end -}}
{{- toJson $labels -}}
{{- end -}}

{{- define "brama.image" -}}
{{- with .Values.image -}}
{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}
{{- end -}}
{{- end -}}

{{/* Empty: the default account of the namespace. */}}
{{- define "brama.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if and $account.name .Values.serviceAccountName (ne $account.name .Values.serviceAccountName) -}}
  {{- fail "serviceAccountName and serviceAccount.name differ: set only one" -}}
{{- end -}}
{{- $account.name | default .Values.serviceAccountName | default (ternary (include "brama.name" .) "" (not (empty $account.create))) -}}
{{- end -}}

{{/* The value `config.webhooks.https_proxy`, if it has credentials. It then goes into a Secret. */}}
{{- define "brama.secretProxy" -}}
{{- $proxy := dig "webhooks" "https_proxy" "" (.Values.config | default dict) | default "" | toString -}}
{{- if and $proxy (.Values.httpsProxySecret | default dict).name -}}
  {{- fail "config.webhooks.https_proxy and httpsProxySecret.name both name a proxy: set only one" -}}
{{- end -}}
{{- if contains "@" $proxy }}{{ $proxy }}{{ end -}}
{{- end -}}

{{/* The domain of the pods: POD.DOMAIN is the address of one. */}}
{{- define "brama.domain" -}}
{{ include "brama.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "brama.secret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "brama.name" .)) }}
{{- end -}}

{{/* The path of ca.crt, tls.crt or tls.key in a pod. The argument is (list ROOT FILE). */}}
{{- define "brama.tlsFile" -}}
{{- $tls := (first .).Values.tls -}}
{{- $isShared := or (not $tls.secretPerPod) (and $tls.secretName (eq (last .) "ca.crt")) -}}
/etc/brama/tls/{{ if not $isShared }}$(POD_NAME).{{ end }}{{ last . }}
{{- end -}}

{{/*
The sources of the volume with the Secret of each pod. The argument is (list ROOT ROLE). All pods of
a StatefulSet have one template, so each mounts the Secrets of all. The list has every pod that
values.schema.json allows, because a list that grows with the pods would restart all of them.
*/}}
{{- define "brama.podSecrets" -}}
{{- $isLearner := eq (last .) "learner" -}}
{{- with (first .).Values.tls.secretName }}
- secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- range $ordinal := until (ternary 32 7 $isLearner) }}
{{- $pod := printf "%s%s-%d" (include "brama.name" (first $)) (ternary "-learner" "" $isLearner) $ordinal }}
- secret:
    name: {{ $pod }}-tls
    optional: true
    items:
      {{- range list "ca.crt" "tls.crt" "tls.key" }}
      - {key: {{ . }}, path: {{ $pod }}.{{ . }}}
      {{- end }}
{{- end }}
{{- end -}}

{{/* The pause before a node stops. The image has no `sleep`, and Kubernetes has one from 1.30 on. */}}
{{- define "brama.preStopSeconds" -}}
{{- if and (not .Values.maintenance) (semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version) -}}
{{- /* `--reuse-values` from an earlier chart lacks the value. */ -}}
{{ ternary 5 .Values.preStopSeconds (kindIs "invalid" .Values.preStopSeconds) }}
{{- end -}}
{{- end -}}

{{/* JSON: the value `nodeIds`, without the entries that an upgrade has set to null. */}}
{{- define "brama.nodeIds" -}}
{{- $ids := dict -}}
{{- range $pod, $id := .Values.nodeIds }}{{ if $id }}{{ $_ := set $ids $pod $id }}{{ end }}{{ end -}}
{{- toJson $ids -}}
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
{{- range $pod, $id := include "brama.nodeIds" . | fromJson -}}
  {{- if not (hasKey $ids $pod) -}}
    {{- fail (printf "nodeIds names %s, but the pods are %s" $pod (keys $ids | sortAlpha | join ", ")) -}}
  {{- end -}}
  {{- $_ := set $ids $pod (int64 $id) -}}
{{- end -}}
{{- if and (eq (int .Values.voters) 1) (hasKey (include "brama.nodeIds" . | fromJson) (printf "%s-0" $name)) -}}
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

{{/*
The value `podSecurityContext`. OpenShift assigns user and group, and refuses the ids of the chart.
A release whose pods have these ids keeps them, because they own its files.
*/}}
{{- define "brama.securityContext" -}}
{{- $context := deepCopy (.Values.podSecurityContext | default dict) -}}
{{- $set := dict -}}
{{- $assigns := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if $assigns }}{{ $set = lookup "apps/v1" "StatefulSet" .Release.Namespace (include "brama.name" .) }}{{ end -}}
{{- $assigns = and $assigns (not (and $set.status $set.status.replicas (dig "spec" "template" "spec" "securityContext" "runAsUser" 0 $set))) -}}
{{- range $key := list "runAsUser" "runAsGroup" "fsGroup" -}}
  {{- $id := index $context $key -}}
  {{- if or (kindIs "invalid" $id) (and $assigns (eq (int64 $id) 65532)) }}{{ $_ := unset $context $key }}{{ end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{/* The value `config` as environment variables. */}}
{{- define "brama.settings" -}}
{{- range $section, $settings := .Values.config -}}
{{- range $key, $value := $settings -}}
{{- if or (has $section (list "node" "cluster")) (and (eq $section "security") (has $key (list "ca_file" "cert_file" "key_file"))) -}}
  {{- fail (printf "config.%s.%s cannot be set: the chart chooses it for each pod" $section $key) -}}
{{- end -}}
{{- $isSecret := and (eq $section "webhooks") (eq $key "https_proxy") (include "brama.secretProxy" $) -}}
{{- if not (or (kindIs "invalid" $value) $isSecret) }}
- name: {{ printf "BRAMA_%s__%s" $section $key | upper }}
  {{- /* Only toJson writes large numbers without an exponent. Kubernetes reads $$ as $. */}}
  {{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ else if not (kindIs "string" $value) }}{{ $value = toJson $value }}{{ end }}
  value: {{ $value | replace "$" "$$" | quote }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $secret := .Values.httpsProxySecret | default dict -}}
{{- if include "brama.secretProxy" . }}{{ $secret = dict "name" (printf "%s-proxy" (include "brama.name" .)) }}{{ end -}}
{{- if $secret.name }}
- name: BRAMA_WEBHOOKS__HTTPS_PROXY
  valueFrom:
    secretKeyRef: {name: {{ quote $secret.name }}, key: {{ $secret.key | default "https_proxy" | quote }}}
{{- end -}}
{{- end -}}

{{/* The value `extraEnv`. */}}
{{- define "brama.extraEnv" -}}
{{- range .Values.extraEnv -}}
{{- if regexMatch "^(POD_NAME|BRAMA_CONFIG|BRAMA_(NODE|CLUSTER)__.*)$" .name -}}
  {{- fail (printf "extraEnv cannot set %s: the chart chooses it for each pod" .name) -}}
{{- end -}}
{{- end -}}
{{- with .Values.extraEnv }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* Without a value, an upgrade keeps its rule: a stricter one could leave a voter no machine. */}}
{{- define "brama.antiAffinity" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "brama.name" .) -}}
{{- $required := dig "spec" "template" "spec" "affinity" "podAntiAffinity" "requiredDuringSchedulingIgnoredDuringExecution" "" $set -}}
{{- $isNew := not (or $set .Release.IsUpgrade) -}}
{{- .Values.antiAffinity | default (ternary "required" "preferred" (or $isNew (not (empty $required)))) -}}
{{- end -}}
