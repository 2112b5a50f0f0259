{{- if gt (int .Values.voters) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "brama.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "brama.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "brama.selector" . | nindent 6 }}
      app.kubernetes.io/component: voter
{{- end }}
