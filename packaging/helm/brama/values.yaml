# docs/operate/kubernetes.md says how to install and operate the chart.

image:
  # scripts/package builds the image. Push it to a registry that your cluster can reach.
  repository: brama
  # Empty: the version of the chart.
  tag: ""
  # Such as sha256:0123.. It decides, whatever the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The objects are named RELEASE-brama, or RELEASE if that contains `brama`. nameOverride replaces
# this word, and fullnameOverride the whole name. Neither can change later.
nameOverride: ""
fullnameOverride: ""
# For all objects and pods.
commonLabels: {}

# The nodes do not use the API of Kubernetes, so they need no rights.
serviceAccount:
  create: false
  # Empty: the name of the other objects with `create`, else the default account.
  name: ""
  annotations: {}
  automount: false
# Short for serviceAccount.name.
serviceAccountName: ""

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
# the access mode ReadWriteMany, and other storage than the data. A new install needs it, unless
# withoutBackups is true.
backupClaim: ""
withoutBackups: false

# The folder of the node's data on each volume. A restore needs a new one.
dataDir: data
# The pods run no nodes, so that `kubectl exec` can restore or recover the cluster.
maintenance: false

# cluster.name of the nodes. Their certificates contain it.
clusterName: brama
clusterDomain: cluster.local
ipv6: false

tls:
  # false: the nodes trust the network. Every pod of the Kubernetes cluster can then change every
  # circuit, and read the secrets of webhooks.
  enabled: true
  # A Secret with ca.crt, and with nodeID.crt and nodeID.key for each node. Empty: NAME-tls.
  secretName: ""
  # Each pod has a Secret of its own, POD-tls, with tls.crt, tls.key and ca.crt, as cert-manager
  # writes it. If secretName is set too, that Secret has the ca.crt of all pods. Set it before
  # the CA gets a new key, because each pod otherwise trusts only the CA of its own certificate.
  secretPerPod: false

# Settings of all nodes, by section and key of docs/reference/configuration.md. A change restarts
# the pods. `defaults` and the first four `limits` apply only when the cluster is created.
#   config:
#     history: {max_bytes: 4294967296}
#     backup: {every: 30m, keep: 48}
config:
  log:
    format: json

# If config.webhooks.https_proxy has a password, the chart puts it into the Secret NAME-proxy. To
# keep it out of the values too, name a Secret of yours with the whole URL. Restart the pods after
# you have changed that Secret.
httpsProxySecret:
  name: ""
  key: https_proxy

# Kubernetes does not change the volumes of an installed StatefulSet.
storage:
  size: 8Gi
  # Empty: the default class.
  className: ""

resources:
  requests:
    cpu: 250m
    memory: 512Mi

# The seconds for which a pod that must stop still serves, until no Service leads to it. It needs
# Kubernetes 1.30. 0: no pause.
preStopSeconds: 5

service:
  type: ClusterIP
  annotations: {}

# `required`: no two voters run on one machine. `preferred` also works with fewer machines, as in a
# test cluster. Empty: `required` for a new install, and an upgrade keeps what the voters have.
antiAffinity: ""
topologyKey: kubernetes.io/hostname
# As in a pod. A podAntiAffinity here replaces the one above.
affinity: {}
# As in a pod. One without a labelSelector spreads the voters, and separately the learners.
topologySpreadConstraints: []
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
# Of the container. By default it has no capabilities, cannot gain privileges, and cannot write to
# its image.
securityContext: {}

# Variables of the nodes, as in a container:
#   extraEnv: [{name: SSL_CERT_FILE, value: /etc/webhook-ca/ca.crt}]
extraEnv: []
extraEnvFrom: []
# For example a ConfigMap with a CA, or a Secret with a public certificate.
extraVolumes: []
extraVolumeMounts: []
