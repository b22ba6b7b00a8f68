# How many nodes. Fewer than there are: an upgrade first moves the replicas of those that go.
replicas: 3
image:
  repository: skerry
  tag: ""                # empty: the chart's appVersion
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

# How the cluster is founded, once. This cannot be changed later.
init:
  enabled: true
  groups: 4              # groups of data at first; skerry rebalance start adds more for more nodes
  streamsGroups: 0       # how many of them take new segments; 0: one stream replica for each node

# Moves replicas off nodes before an upgrade removes them.
decommission:
  enabled: true
  timeout: 1h            # for each node

persistence:
  size: 20Gi
  storageClassName: ""   # empty: the default of the Kubernetes cluster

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
podAnnotations: {}
podLabels: {}            # of nodes; Azure's workload identity needs azure.workload.identity/use: "true"
priorityClassName: ""
serviceAccountName: ""   # an existing one, for access to the bucket by role
clusterDomain: cluster.local
startupSeconds: 1800     # how long a node may take to open its data
terminationGracePeriodSeconds: 30   # more than the setting shutdown.timeout

# Routers in pods of their own. Without them each node runs one.
routers:
  enabled: false
  replicas: 2
  config: {}             # settings by their names in `skerry router -help`
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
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
