{{/*
Refuses an upgrade that loses the majority. It compares the values with the StatefulSet and the
ConfigMap that Kubernetes has, so `helm template` and `helm rollback` check nothing. While the pods
are in maintenance there is no majority to lose.
*/}}
{{- define "brama.guard" -}}
{{- $name := include "brama.name" . -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $files := (lookup "v1" "ConfigMap" .Release.Namespace $name).data -}}
{{- include "brama.guard.names" (dict "root" . "set" $set) -}}
{{- $hasBackups := or .Values.backupClaim (dig "backup" "dir" "" (.Values.config | default dict)) -}}
{{- if not (or $set .Release.IsUpgrade $hasBackups .Values.withoutBackups) -}}
  {{- fail "without backups, the cluster is lost with its volumes. Set backupClaim to a PersistentVolumeClaim for them (see docs/operate/kubernetes.md), or decline them with withoutBackups=true" -}}
{{- end -}}
{{- if and $set $files -}}
  {{- $container := dict -}}
  {{- range $set.spec.template.spec.containers }}{{ if eq .name "brama" }}{{ $container = . }}{{ end }}{{ end -}}
  {{- $env := dict -}}
  {{- range $container.env }}{{ $_ := set $env .name (.value | default "") }}{{ end -}}
  {{- $dataDir := base (get $env "BRAMA_NODE__DATA_DIR") -}}
  {{- if not (has "serve" ($container.command | default list)) -}}
  {{- else if eq $dataDir .Values.dataDir -}}
    {{- include "brama.guard.voters" (dict "root" . "files" $files) -}}
    {{- include "brama.guard.identity" (dict "root" . "files" $files "env" $env) -}}
  {{- else if not .Values.maintenance -}}
    {{- fail (printf "dataDir changes from %s to %s, so the nodes would restart without their data. To restore a backup there, also set maintenance=true" $dataDir .Values.dataDir) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Pods with another name get empty volumes. With another label, no Service finds the pods. */}}
{{- define "brama.guard.names" -}}
{{- $root := .root -}}
{{- $sets := list -}}
{{- if .set -}}
  {{- $sets = list .set -}}
{{- else if $root.Release.IsUpgrade -}}
  {{- $sets = (lookup "apps/v1" "StatefulSet" $root.Release.Namespace "").items -}}
{{- end -}}
{{- range $sets -}}
  {{- $labels := .spec.selector.matchLabels | default dict -}}
  {{- $isOfChart := regexMatch (printf "^%s-[0-9]+[.]" $root.Chart.Name) (dig "labels" "helm.sh/chart" "" .metadata) -}}
  {{- if and $isOfChart (eq (get $labels "app.kubernetes.io/instance") $root.Release.Name) (eq (get $labels "app.kubernetes.io/component") "voter") -}}
    {{- if or (ne .metadata.name (include "brama.name" $root)) (ne (get $labels "app.kubernetes.io/name") (include "brama.app" $root)) -}}
      {{- fail (printf "nameOverride and fullnameOverride cannot change: the release would lose the nodes of %s. Install another release, and restore a backup there" .metadata.name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A voter loses its vote with its pod, or when its pod gets another id. */}}
{{- define "brama.guard.voters" -}}
{{- $name := include "brama.name" .root -}}
{{- $ids := include "brama.ids" .root | fromJson -}}
{{- $removed := list -}}
{{- range .root.Values.removedNodes }}{{ $removed = append $removed (int64 .) }}{{ end -}}
{{- $kept := list }}{{ $replaced := list }}{{ $stopped := list -}}
{{- range $file, $text := .files -}}
  {{- $pod := trimSuffix ".toml" $file -}}
  {{- $id := regexFind "(?m)^id = [0-9]+" $text | trimPrefix "id = " | int64 -}}
  {{- if or (hasPrefix (printf "%s-learner-" $name) $pod) (has $id $removed) -}}
  {{- else if not (hasKey $ids $pod) -}}
    {{- $stopped = append $stopped $id -}}
  {{- else if eq (int64 (get $ids $pod)) $id -}}
    {{- $kept = append $kept $id -}}
  {{- else if hasKey (include "brama.nodeIds" $.root | fromJson) $pod -}}
    {{- $replaced = append $replaced $id -}}
  {{- else -}}
    {{- fail (printf "%s is node %d, and could not start with another id. Keep nodeIds.%s=%d in the values" $pod $id $pod $id) -}}
  {{- end -}}
{{- end -}}
{{- if and $stopped (le (len $kept) (add (len $stopped) (len $replaced))) -}}
  {{- fail (printf "voters=%d stops the nodes %s, which count for the majority until they are removed. Run `brama cluster remove ID` for each, and then also set removedNodes={%s}" (int .root.Values.voters) (join ", " $stopped) (join "," $stopped)) -}}
{{- end -}}
{{- if and $replaced (le (len $kept) (len $replaced)) -}}
  {{- fail (printf "nodeIds replaces the nodes %s at once, which loses the majority. Replace one at a time. If the majority is lost already, restore or recover as in docs/operate/kubernetes.md" (join ", " $replaced)) -}}
{{- end -}}
{{- end -}}

{{/* A node that restarts with another name, domain or encryption cannot reach the others. */}}
{{- define "brama.guard.identity" -}}
{{- $values := .root.Values -}}
{{- $text := get .files (printf "%s-0.toml" (include "brama.name" .root)) -}}
{{- $refuse := "" -}}
{{- if not (contains (printf "name = \"%s\"" $values.clusterName) $text) -}}
  {{- $refuse = "clusterName cannot change" -}}
{{- else if not (contains (printf ".%s:7411\"" (include "brama.domain" .root)) $text) -}}
  {{- $refuse = "clusterDomain cannot change" -}}
{{- else if ne (contains "[security]" $text) $values.tls.enabled -}}
  {{- $modes := list (get .env "BRAMA_SECURITY__MODE") (dig "security" "mode" "" ($values.config | default dict)) -}}
  {{- if not (has "migrate" $modes) -}}
    {{- $refuse = "tls.enabled needs a step with TLS and config.security.mode=migrate to change" -}}
  {{- end -}}
{{- end -}}
{{- with $refuse -}}
  {{- fail (printf "%s while the nodes run: those that restart would not reach the others, which loses the majority. If the cluster has never worked, set maintenance=true first" .) -}}
{{- end -}}
{{- end -}}
