# docs/operate/kubernetes.md says how to install and operate the chart.

image:
  # scripts/package builds the image. Push it to a registry that your cluster can reach.
  repository: brama
  # Empty: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Nodes with a vote: 1, 3, 5 or 7. To change it later, see "Add voters" and
# "Remove voters" in the manual.
voters: 3
# Nodes without a vote. They serve clients, and do not count for the majority.
learners: 0
# Pods that join the running cluster with a new id, such as `brama-1: 4`. The other voters have the
# ids 1, 2, 3.., and the other learners 101, 102..
nodeIds: {}
# The ids of voters for which `brama cluster remove` has run. Without them, `voters` cannot be halved.
removedNodes: []

# A PersistentVolumeClaim for regular backups, which all pods mount at /var/backups/brama. It needs
# the access mode ReadWriteMany, and other storage than the data. Empty: no backups.
backupClaim: ""

# The folder of the node's data on each volume. A restore needs a new one.
dataDir: data
# The pods run no nodes, so that `kubectl exec` can restore or recover the cluster.
maintenance: false

# cluster.name of the nodes. Their certificates contain it.
clusterName: brama
clusterDomain: cluster.local
ipv6: false

tls:
  # Without TLS, every pod of the Kubernetes cluster can open and close every circuit.
  enabled: true
  # A Secret with ca.crt, and with nodeID.crt and nodeID.key for each node. Empty: NAME-tls.
  secretName: ""

# Settings of all nodes, by section and key of docs/reference/configuration.md. A change restarts
# the pods. `defaults` and the first four `limits` apply only when the cluster is created.
#   config:
#     history: {max_bytes: 4294967296}
#     backup: {every: 30m, keep: 48}
config:
  log:
    format: json

# Kubernetes does not change the volumes of an installed StatefulSet.
storage:
  size: 8Gi
  # Empty: the default class.
  className: ""

resources:
  requests:
    cpu: 250m
    memory: 512Mi

service:
  type: ClusterIP
  annotations: {}

# `required`: no two voters run on one machine. `preferred` also works with fewer machines.
antiAffinity: preferred
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# On OpenShift, the chart leaves out the three ids. Elsewhere, `null` does that.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Variables of the nodes, as in a container:
#   extraEnv: [{name: SSL_CERT_FILE, value: /etc/webhook-ca/ca.crt}]
extraEnv: []
# For example a ConfigMap with a CA, or a Secret with a public certificate.
extraVolumes: []
extraVolumeMounts: []
