{{- with include "brama.secretProxy" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "brama.name" $ }}-proxy
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "brama.labels" $ | nindent 4 }}
data:
  https_proxy: {{ b64enc . | quote }}
{{- end }}
