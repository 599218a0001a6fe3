# The name of this cluster in the mesh, a DNS label such as phx. It cannot be changed later.
cluster: ""
# The region of the gateways. Empty: that of the label topology.kubernetes.io/region of their nodes.
region: ""
# The SPIFFE trust domain. Empty: generated at the first start. It cannot be changed later.
trustDomain: ""
# The DNS domain of the Kubernetes cluster, such as cluster.local. Empty: detected by the controller.
clusterDomain: ""

# Replaces "causeway" in the names of objects, which begin with the name of the release.
nameOverride: ""
# Replaces the whole beginning of the names of objects.
fullnameOverride: ""

# The image of all containers, and of sidecars.
image:
  # Where it is pulled from. deploy/publish writes its registry here.
  repository: causeway
  # Empty: the appVersion of the chart.
  tag: ""
  # sha256:...; used instead of the tag.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
# Secrets with credentials for the registry, such as [{ name: registry }]. Pods with sidecars need them in their own namespaces, too.
imagePullSecrets: []

gateway:
  # Three gateways keep working without one of them, five without two.
  replicas: 3
  # How gateways of other clusters reach these. Each gateway has an address of its own.
  exposure:
    # NodePort, HostPort, LoadBalancer or None.
    type: NodePort
    # The UDP port of load balancers, and with HostPort that of the nodes.
    port: 7443
    # The UDP ports of the nodes for NodePort and LoadBalancer, one for each gateway. Empty: Kubernetes chooses them.
    nodePorts: []
    # Which addresses of nodes are advertised: ExternalIP or InternalIP. Empty: ExternalIP where a node has one, or else InternalIP.
    nodeAddress: ""
    # Annotations of the Services, for example for the cloud provider.
    annotations: {}
    # The class of load balancers. Empty: that of the cloud provider.
    loadBalancerClass: ""
    # The IP ranges that load balancers accept packets from. Empty: all.
    loadBalancerSourceRanges: []
    # Local or Cluster. With Local, packets are not sent by way of another node, and keep their source address.
    externalTrafficPolicy: Local
    # SingleStack, PreferDualStack or RequireDualStack. Empty: PreferDualStack for NodePort, and the
    # default of the Kubernetes cluster for LoadBalancer.
    ipFamilyPolicy: ""
  storage:
    # The size of a volume for each gateway, such as 1Gi. Empty: the registry is kept in a Secret, which holds at most 1 MiB.
    size: ""
    # Empty: the default class of the Kubernetes cluster.
    storageClass: ""
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }
  # What gateways, controllers and agents log: error, warn, info, debug or trace.
  log: info
  # text or json.
  logFormat: text
  # More flags of `causeway gateway`.
  extraArgs: []
  # Annotations of the StatefulSet.
  annotations: {}
  # Annotations and labels of the pods.
  podAnnotations: {}
  podLabels: {}
  # Where the pods run.
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: []
  affinity: {}
  # Empty: pods are distributed evenly over zones and nodes.
  topologySpreadConstraints: []
  # The priority of the pods. Empty: the default of the Kubernetes cluster.
  priorityClassName: ""

# Runs beside each gateway.
controller:
  resources:
    requests: { cpu: 10m, memory: 48Mi }
    limits: { memory: 256Mi }

# Adds sidecars to new pods.
injector:
  # Ignore: pods start without a sidecar while no controller answers. Fail: they wait.
  failurePolicy: Ignore
  # What each sidecar requests. Annotations of a pod override it.
  cpu: 10m
  memory: 32Mi
  # The most processor time that a sidecar gets, such as 500m. Empty: no limit.
  cpuLimit: ""
  # The most memory that a sidecar gets, such as 128Mi. Empty: no limit.
  memoryLimit: ""
  # What sidecars and proxies log.
  log: info

# Installs the capture rules of new pods. It runs on each node, as root. Without it each pod has an init container with NET_ADMIN, which
# namespaces of the Pod Security levels baseline and restricted do not allow, and which takes a second or two.
agent:
  enabled: true
  resources:
    requests: { cpu: 5m, memory: 16Mi }
    limits: { memory: 64Mi }
  # Annotations of the DaemonSet.
  annotations: {}
  # Annotations and labels of the pods.
  podAnnotations: {}
  podLabels: {}
  # Where the pods run. A node without one cannot start pods with sidecars.
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: [{ operator: Exists }]
  affinity: {}
  # The priority of the pods. The chart allows classes that begin with system- in this namespace, by a ResourceQuota.
  priorityClassName: system-node-critical

# Connects pods without sidecars: offers their exported Services to other clusters, and leads them to those of other clusters.
proxy:
  # 0: no proxies.
  replicas: 2
  resources:
    requests: { cpu: 10m, memory: 32Mi }
    limits: { memory: 256Mi }
  # Annotations of the Deployment.
  annotations: {}
  # Annotations and labels of the pods.
  podAnnotations: {}
  podLabels: {}
  # Where the pods run.
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: []
  affinity: {}
  # Empty: pods are distributed evenly over zones and nodes.
  topologySpreadConstraints: []
  # The priority of the pods. Empty: the default of the Kubernetes cluster.
  priorityClassName: ""

# NetworkPolicies that allow what gateways and proxies need.
networkPolicy:
  enabled: true

# Metrics for the Prometheus Operator.
podMonitor:
  enabled: false
  # Whether the sidecars of all namespaces are scraped, too.
  sidecars: true
  # More labels of the PodMonitors, by which Prometheus selects them.
  labels: {}
  # The time between two scrapes.
  interval: 30s

# Routes may use backends of another namespace only if a ReferenceGrant there allows it.
requireReferenceGrants: false

# Installs the definitions of AccessPolicy, Route, Export, Link and Attestor (causeway.mesh).
definitions: true
# Installs those of ServiceExport and ServiceImport (multicluster.x-k8s.io). Turn it off where another product has installed them.
multiclusterDefinitions: true
