# The number of nodes. When you lower it, the upgrade first moves all replicas off the nodes that are removed.
replicas: 3
image:
  repository: skerry
  tag: ""                # empty: the chart's appVersion
  digest: ""             # sha256:..., in place of the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []
nameOverride: ""         # the name of all objects; the default is derived from the release name

# Node settings, named as in `skerry help node`. Values may contain ${NAME}.
# Required: Pyroscope's bucket, such as storage: {backend: s3, ...}. Benchmarks and drills can use storage: {backend: none}.
# Pyroscope's storage, metastore and limits sections can be copied here unchanged.
# Helm turns 0042 into 34, so quote texts that look like numbers. Or give the whole file as a string: --set-file config=FILE
config: {}
# Name of a secret whose keys replace ${NAME} in config and routers.config.
configSecret: ""
# Per-tenant limits, such as TENANT: {retention_period: 31d}. Nodes pick up changes without a restart.
# Quote the tenants' names. Or give a whole overrides file as a string: --set-file overrides=FILE
overrides: {}
# Cluster-wide settings, as `skerry settings -o yaml` prints them, such as {backup-to: s3://backups/skerry, backup-every: 1h}.
# Each install and upgrade applies them, without a restart. A key that you remove keeps its value: write default to reset it.
settings: {}

# A private CA for the bucket's endpoint, from a secret or a config map. The system's CAs stay trusted.
bucketCA: {secretName: "", configMapName: "", key: ca.crt}

# Settings for creating the cluster. Changing the numbers later has no effect.
init:
  enabled: true          # false: the nodes wait for skerry init, which is needed for a restore
  groups: 4              # initial number of data groups; skerry rebalance start adds more as nodes are added
  streamsGroups: 0       # how many groups receive new segments; 0: as few as the adds need

# Has the new image check extraArgs, config, overrides and settings, before an install or upgrade changes anything.
check:
  enabled: true

# Moves replicas off nodes before an upgrade removes them.
decommission:
  enabled: true
  timeout: 1h            # total time for all nodes that are removed

# Runs skerry rebalance start after the number of nodes has changed.
rebalance:
  enabled: true

# The pods of the jobs and of helm test. You can also set nodeSelector, tolerations and priorityClassName here; the default is the nodes'.
jobs:
  timeout: 6h            # how long to wait for the pods to become ready, and separately for the rebalance
  serviceAccountName: "" # an existing account for setup and test; empty: the chart creates one with the role that README.md describes
  syncWaves: false       # true: for the first sync of an Argo CD application that also creates the account, pull secret or priority class
  resources:
    requests: {cpu: 10m, memory: 64Mi}
    limits: {memory: 128Mi}
  podAnnotations: {}     # use this to turn off a service mesh's sidecar
  podLabels: {}
  affinity: {}

persistence:
  size: 20Gi             # to change it later, follow the steps in the manual
  storageClassName: ""   # empty: the default of the Kubernetes cluster
  annotations: {}        # for the volume claims; cannot be changed later
  # Caution: whenScaled: Delete also deletes the volumes of nodes that were not decommissioned, for example after kubectl scale.
  retention: {whenDeleted: Retain, whenScaled: Retain}

tls:
  secretName: ""         # a secret with tls.crt, tls.key and ca.crt turns TLS on, for all ports
  requireClientCert: false
auth:
  secretName: ""         # a secret with auth.yaml, which defines access rights; requires TLS

# Without a CPU limit, a node counts on all cores of its machine. If other pods use those, set a limit, or a full stream
# group goes unreported.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}
oneNodePerHost: true     # false: prefer separate hosts, but do not require them
nodeSelector: {}
tolerations: []
affinity: {}             # merged with the anti-affinity rule of oneNodePerHost
topologySpreadConstraints: []   # empty: spread over zones where possible
priorityClassName: ""
podAnnotations: {}       # for nodes and routers
podLabels: {}            # for nodes; Azure workload identity needs azure.workload.identity/use: "true"

openShift: false         # true: leaves out runAsUser, runAsGroup and fsGroup, so that the platform chooses them
# These apply to all pods and containers.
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

serviceAccountName: ""   # the account of nodes and routers, for role-based access to the bucket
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
  annotations: {}        # for the client service
  trafficDistribution: ""   # PreferClose: clients of the service get a router in their own zone; needs Kubernetes 1.31
  internalAnnotations: {}   # for the headless service
disruptionBudget:
  enabled: true          # with fewer than three nodes it allows no eviction
clusterDomain: cluster.local
startupSeconds: 1800     # how long a node may take to open its data
shutdown:
  delaySeconds: 5        # a pod that serves clients keeps running this long, so that Kubernetes can stop sending it connections
  # Keep this well below the deadline for draining a machine, or Karpenter deletes pods without asking the disruption budget.
  quorumWaitSeconds: 3000   # a node delays its shutdown for up to this long if stopping would cost a group its quorum
terminationGracePeriodSeconds: 30   # added to the two shutdown times above; must exceed the setting shutdown.timeout

# Runs routers in separate pods. Otherwise each node runs a built-in router.
# You can also set nodeSelector, tolerations and priorityClassName here; the default is the nodes'.
routers:
  enabled: false
  replicas: 2
  config: {}             # router settings, named as in `skerry help router`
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
  enabled: false         # needs networkPolicy.httpClients
  labels: {}
  endpoint: {}           # extra endpoint fields, such as interval or authorization

# Alerts for the Prometheus operator. They rely on the labels that serviceMonitor adds.
prometheusRule:
  enabled: false
  labels: {}             # labels by which Prometheus selects the PrometheusRule
  alertLabels: {}        # extra labels on each alert, for routing
  disabled: []           # names of alerts to leave out

# Dashboards, in a config map for Grafana's sidecar. They cover all clusters, so enable them in only one release.
dashboards:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}

# Each list has the NetworkPolicyPeers that may reach a port, besides the release's own pods.
networkPolicy:
  enabled: true
  clients: []            # 9095 and sidecars' ports: Pyroscope; empty: the release's namespace
  httpClients: []        # 9096: Prometheus, and an ingress to the status page; empty: the release's namespace
  nodeClients: []        # 9097 and the admin port, which can delete tenants: routers, mirrors and operators' pods
  raftClients: []        # 9099: nodes outside the release
