{{- include "brama.guard" . }}
{{- $name := include "brama.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled }}
{{- $podLabels := merge (deepCopy (.Values.podLabels | default dict)) (include "brama.commonLabels" . | fromJson) }}
{{- $podAnnotations := deepCopy (.Values.podAnnotations | default dict) }}
{{- with include "brama.secretProxy" . }}
{{- /* A new proxy restarts the pods. derivePassword is scrypt, so guessing from this is slow. */}}
{{- $_ := set $podAnnotations "checksum/proxy" (derivePassword 1 "maximum" . $.Release.Namespace $name | sha256sum) }}
{{- end }}
{{- $affinity := .Values.affinity | default dict }}
{{- $pause := include "brama.preStopSeconds" . | int }}
{{- range $role, $replicas := dict "voter" (int .Values.voters) "learner" (int .Values.learners) }}
{{- if $replicas }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}{{ if eq $role "learner" }}-learner{{ end }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "brama.labels" . | nindent 4 }}
spec:
  replicas: {{ $replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready before a majority runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "brama.selector" . | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template:
    metadata:
      labels: {{- include "brama.selector" . | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
        {{- with $podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with $podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with include "brama.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: {{ (.Values.serviceAccount | default dict).automount | default false }}
      enableServiceLinks: false
      # A node hands over leadership and stops within 5 seconds.
      terminationGracePeriodSeconds: {{ add 30 $pause }}
      securityContext: {{- include "brama.securityContext" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $labels := set (include "brama.selector" . | fromYaml) "app.kubernetes.io/component" $role }}
      {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (dict "matchLabels" $labels) }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{- toYaml (set (deepCopy .) "labelSelector" (.labelSelector | default $term.labelSelector)) | nindent 10 }}
        {{- end }}
      {{- end }}
      affinity:
        {{- with omit $affinity "podAntiAffinity" }}{{ toYaml . | nindent 8 }}{{ end }}
        podAntiAffinity:
          {{- if $affinity.podAntiAffinity }}
          {{- toYaml $affinity.podAntiAffinity | nindent 10 }}
          {{- else if and (eq $role "voter") (eq (include "brama.antiAffinity" .) "required") }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- toYaml (list $term) | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
          {{- end }}
      containers:
        - name: brama
          image: {{ include "brama.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.maintenance }}
          # The image has no `sleep`. This command only listens on loopback, and has temporary data.
          command: [/usr/bin/brama, dev, --free-ports, --log-level, "off"]
          {{- else }}
          command: [/usr/bin/brama, serve]
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: BRAMA_CONFIG
              value: /etc/brama/pods/$(POD_NAME).toml
            # Not in the file: a pod that restarts before it is updated must keep its folder.
            - name: BRAMA_NODE__DATA_DIR
              value: /var/lib/brama/{{ .Values.dataDir }}
            # For `kubectl exec`. Only this node accepts the token.
            - name: BRAMA_ENDPOINTS
              value: {{ ternary "[::1]:7401" "127.0.0.1:7401" .Values.ipv6 | quote }}
            {{- if .Values.tls.enabled }}
            - name: BRAMA_CA
              value: {{ include "brama.tlsFile" (list . "ca.crt") }}
            - name: BRAMA_TOKEN_FILE
              value: /var/lib/brama/{{ .Values.dataDir }}/owner.token
            {{- if .Values.tls.secretPerPod }}
            # Not in the file: a pod that restarts before it is updated has the earlier volume.
            {{- range $key, $file := dict "CA" "ca.crt" "CERT" "tls.crt" "KEY" "tls.key" }}
            - name: BRAMA_SECURITY__{{ $key }}_FILE
              value: {{ include "brama.tlsFile" (list $ $file) }}
            {{- end }}
            {{- end }}
            {{- else }}
            - name: BRAMA_TRUSTED_NETWORK
              value: "true"
            {{- end }}
            {{- if and .Values.backupClaim (not (dig "backup" "dir" "" (.Values.config | default dict))) }}
            - name: BRAMA_BACKUP__DIR
              value: /var/backups/brama
            {{- end }}
            {{- with include "brama.settings" . | trim }}{{ nindent 12 . }}{{ end }}
            {{- with include "brama.extraEnv" . }}{{ nindent 12 . }}{{ end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: client, containerPort: 7401}
            - {name: peer, containerPort: 7411}
          {{- if $pause }}
          # Kubernetes removes an endpoint while it sends SIGTERM, so callers can still arrive.
          lifecycle:
            preStop:
              sleep: {seconds: {{ $pause }}}
          {{- end }}
          {{- if not .Values.maintenance }}
          # The port opens after the node has read its snapshot.
          startupProbe:
            httpGet: {path: /livez, port: client, scheme: {{ $scheme }}}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          # Passes without a majority, because a restart would not help.
          livenessProbe:
            httpGet: {path: /livez, port: client, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # In a stalled cluster, `log` and `disk` can fail on all nodes, and the Service would lead
          # nowhere. A single node with such a problem is behind, and fails `quorum`.
          readinessProbe:
            httpGet: {path: "/readyz?exclude=log&exclude=disk", port: client, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
          securityContext: {{- mergeOverwrite $context (.Values.securityContext | default dict) | toYaml | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/brama}
            - {name: pods, mountPath: /etc/brama/pods, readOnly: true}
            {{- if .Values.tls.enabled }}
            # The whole Secret: files that are mounted with subPath are never renewed.
            - {name: tls, mountPath: /etc/brama/tls, readOnly: true}
            {{- end }}
            {{- if .Values.maintenance }}
            - {name: tmp, mountPath: /tmp}
            {{- end }}
            {{- if .Values.backupClaim }}
            - {name: backup-claim, mountPath: /var/backups/brama}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: pods
          configMap:
            name: {{ $name }}
        {{- if .Values.tls.enabled }}
        - name: tls
          {{- if .Values.tls.secretPerPod }}
          projected:
            sources: {{- include "brama.podSecrets" (list . $role) | trim | nindent 14 }}
          {{- else }}
          secret:
            secretName: {{ include "brama.secret" . | quote }}
          {{- end }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- if .Values.maintenance }}
        - {name: tmp, emptyDir: {}}
        {{- end }}
        {{- with .Values.backupClaim }}
        - name: backup-claim
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
{{- end }}
{{- end }}
{{- end }}
