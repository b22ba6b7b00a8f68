# The number of nodes. An upgrade to fewer first moves the replicas off the nodes that go.
replicas: 3
image:
  repository: skerry
  tag: ""                # empty: the chart's appVersion
  digest: ""             # sha256:..., in place of the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []
nameOverride: ""         # name of all objects, instead of the release's

# Settings of the nodes by their names in `skerry node -help`, such as storage: {backend: s3, ...}. They may hold ${NAME}.
# Pyroscope's sections storage, metastore and limits are taken as they are.
config: {}
# Name of a secret whose keys replace ${NAME} in config and routers.config.
configSecret: ""
# Limits of single tenants, TENANT: {retention_period: 31d}. Nodes follow changes without a restart.
overrides: {}

# A private CA of the bucket, from a secret or a config map. The usual authorities stay trusted.
bucketCA: {secretName: "", configMapName: "", key: ca.crt}

# How the cluster is created. The numbers count only then.
init:
  enabled: true          # false: the nodes wait for skerry init, as a restore needs
  groups: 4              # groups of data at first; skerry rebalance start adds more for more nodes
  streamsGroups: 0       # how many of them take new segments; 0: one stream replica for each node

# Moves replicas off nodes before an upgrade removes them.
decommission:
  enabled: true
  timeout: 1h            # for all nodes that go

# Runs skerry rebalance start after the number of nodes has changed.
rebalance:
  enabled: true

# The pods of the jobs and of helm test. They also take nodeSelector, tolerations and priorityClassName in place of the nodes'.
jobs:
  timeout: 6h            # for the pods to become ready, and again for the rebalance
  serviceAccountName: "" # an existing account for the setup job; empty: the chart creates one with the role that README.md describes
  resources:
    requests: {cpu: 10m, memory: 64Mi}
    limits: {memory: 128Mi}
  podAnnotations: {}     # turn a mesh's sidecar off here
  podLabels: {}
  affinity: {}

persistence:
  size: 20Gi             # the manual has the steps to change it
  storageClassName: ""   # empty: the default of the Kubernetes cluster
  annotations: {}        # of the claims; cannot be changed later
  # whenScaled: Delete also deletes the volumes of nodes that were not decommissioned, as after kubectl scale.
  retention: {whenDeleted: Retain, whenScaled: Retain}

tls:
  secretName: ""         # a secret with tls.crt, tls.key and ca.crt turns TLS on, for all ports
  requireClientCert: false
auth:
  secretName: ""         # a secret with auth.yaml, which says who may do what; needs TLS

resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}
oneNodePerHost: true     # false: only where possible
nodeSelector: {}
tolerations: []
affinity: {}             # added to the rule of oneNodePerHost
topologySpreadConstraints: []   # empty: over zones, where possible
priorityClassName: ""
podAnnotations: {}       # of nodes and routers
podLabels: {}            # of nodes; Azure's workload identity needs azure.workload.identity/use: "true"

# Of all pods and containers. On OpenShift set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

serviceAccountName: ""   # of nodes and routers, for access to the bucket by role
serviceAccount:
  create: false          # true: the chart creates that account, by default with the release's name
  annotations: {}        # such as eks.amazonaws.com/role-arn

# Added to the nodes' pods.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
extraInitContainers: []

service:
  annotations: {}        # of the service for clients
  internalAnnotations: {}   # of the headless one
disruptionBudget:
  enabled: true          # with fewer than three nodes it allows no eviction
clusterDomain: cluster.local
startupSeconds: 1800     # how long a node may take to open its data
shutdown:
  delaySeconds: 5        # a pod that serves clients goes on for this long, until Kubernetes sends it no new connections
  quorumWaitSeconds: 86400   # a node goes on for up to this long while stopping would take the quorum from a group
terminationGracePeriodSeconds: 30   # after these two; more than the setting shutdown.timeout

# Routers in pods of their own. Without them each node runs one.
# They also take nodeSelector, tolerations and priorityClassName in place of the nodes'.
routers:
  enabled: false
  replicas: 2
  config: {}             # settings by their names in `skerry router -help`
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  affinity: {}
  topologySpreadConstraints: []
  podAnnotations: {}
  podLabels: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    targetCPUUtilizationPercentage: 70

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  endpoint: {}           # more fields of the endpoint, such as interval or authorization

# Alerts, for the Prometheus operator. They expect the labels that serviceMonitor gives.
prometheusRule:
  enabled: false
  labels: {}             # of the object, by which Prometheus selects it
  alertLabels: {}        # more labels of each alert, for routing
  disabled: []           # names of alerts to leave out

# Dashboards, in a config map for Grafana's sidecar. One release's are enough for all clusters.
dashboards:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}

# Only Skerry's own pods reach the ports between nodes.
networkPolicy:
  enabled: false
  clients: []            # who reaches the client port, as a list of NetworkPolicyPeer; empty: everybody
