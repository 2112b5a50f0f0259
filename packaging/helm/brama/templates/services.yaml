# Gives each pod a name. Nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "brama.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "brama.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "brama.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7401, targetPort: client}
    - {name: peer, port: 7411, targetPort: peer}
---
# One address for all nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "brama.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "brama.labels" . | nindent 4 }}
    app.kubernetes.io/component: client
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "brama.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7401, targetPort: client}
