# The name of this cluster in the mesh, a DNS label such as phx. It cannot be changed later.
cluster: ""
# The region of the gateways. Empty: their nodes' label topology.kubernetes.io/region.
region: ""
# The SPIFFE trust domain. Empty: generated at the first start. It cannot be changed later.
trustDomain: ""
# The DNS domain of the Kubernetes cluster, such as cluster.local. Empty: detected.
clusterDomain: ""

# production: policies hold however a pod is reached, and no pod starts without its sidecar.
# default: the calls that production would refuse are only reported. The profile is the default for
# [inbound] in sidecar.config, for networkPolicy.mode and for injector.failurePolicy.
profile: default
# The release whose default behavior the cluster uses. Set 0.3 for new clusters; in existing ones,
# `causeway check` lists what would change. Empty: 0.2.
defaults: ""
# Lets OpenShift choose the users of the chart's pods, and allows the node agents to be privileged.
openshift: false
# A label of all nodes that names their fault domain within a zone. Gateways, proxies and ingresses
# are then spread over those too.
faultDomainLabel: ""

# Replaces "causeway" in object names, which start with the release name.
nameOverride: ""
# Replaces the whole prefix of object names.
fullnameOverride: ""

# The image of all containers, and of sidecars.
image:
  # deploy/publish sets this to its registry.
  repository: causeway
  # Empty: the appVersion of the chart.
  tag: ""
  # sha256:...; used instead of the tag.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
# Pull Secrets, such as [{ name: registry }]. Pods with sidecars also need them in their own
# namespaces.
imagePullSecrets: []

# Forwards packets between clusters, and holds the registry.
gateway:
  # Three gateways tolerate one failure, five tolerate two.
  replicas: 3
  # How other clusters reach the gateways. Each gateway has its own address.
  exposure:
    # NodePort, HostPort, LoadBalancer or None.
    type: NodePort
    # The UDP port of the load balancers, or of the nodes with HostPort.
    port: 7443
    # The UDP node ports for NodePort and LoadBalancer, one per gateway. Empty: chosen by
    # Kubernetes.
    nodePorts: []
    # Also exposes the same port numbers over TCP, for networks that block UDP.
    tcp: false
    # The node addresses to advertise: ExternalIP or InternalIP. Empty: ExternalIP if the node has
    # one, else InternalIP.
    nodeAddress: ""
    # Annotations of the Services, for example for the cloud provider.
    annotations: {}
    # The load balancer class. Empty: the cloud provider's default.
    loadBalancerClass: ""
    # The IP ranges that load balancers accept packets from. Empty: all.
    loadBalancerSourceRanges: []
    # Local or Cluster. Local avoids an extra hop and preserves source addresses.
    externalTrafficPolicy: Local
    # SingleStack, PreferDualStack or RequireDualStack. Empty: PreferDualStack for NodePort, and the
    # default of the Kubernetes cluster for LoadBalancer.
    ipFamilyPolicy: ""
  # Where the registry is stored.
  storage:
    # The size of each gateway's volume, such as 1Gi. Empty: the registry is backed up to a Secret,
    # which holds at most 1 MiB.
    size: ""
    # Empty: the default class of the Kubernetes cluster.
    storageClass: ""
  # The CPU and memory of each container.
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }
  # The log level of gateways, controllers and agents: error, warn, info, debug or trace.
  log: info
  # text or json.
  logFormat: text
  # A Secret with an intermediate CA in tls.crt, tls.key and ca.crt, as cert-manager writes it.
  # Empty: the gateways create their own root.
  caSecret: ""
  # Additional flags for `causeway gateway`. They can name files of Secrets, like sidecar.config.
  extraArgs: []
  # Additional environment variables for `causeway gateway`, as in a pod: HTTPS_PROXY, for example.
  extraEnv: []
  # Annotations of the StatefulSet.
  annotations: {}
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the pods.
  podLabels: {}
  # Where the pods run.
  nodeSelector: { kubernetes.io/os: linux }
  # The taints that the pods tolerate.
  tolerations: []
  # Empty: pods prefer nodes without a gateway.
  affinity: {}
  # Empty: pods are distributed evenly over zones and nodes.
  topologySpreadConstraints: []
  # The priority of the pods. Empty: the default of the Kubernetes cluster.
  priorityClassName: ""

# Runs beside each gateway.
controller:
  # The TCP port at which the API server calls the webhooks. Firewalls usually leave this one open,
  # because kubelets use it.
  webhookPort: 10250
  # Memory use grows with the number of pods and Services, including those outside the mesh.
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 1Gi }

# Runs in each pod of the mesh.
sidecar:
  # Settings of all sidecars and proxies, as TOML with the keys of `causeway sidecar --help`. The
  # annotation causeway.mesh/config of a namespace or pod overrides them. The file
  # /etc/causeway/secrets/NAME/KEY comes from the Secret NAME in the pod's namespace. Pods get
  # changes when they are recreated.
  config: ""

# Adds sidecars to new pods.
injector:
  # While no controller responds, pods start without a sidecar (Ignore) or wait (Fail). Empty: Fail
  # in the production profile, else Ignore.
  failurePolicy: ""
  # Annotations of the webhook configurations.
  webhookAnnotations: {}
  # Annotations that pods in namespaces with injection must not have, without causeway.mesh/. With
  # inject, they cannot opt out of their sidecar either. Needs Kubernetes 1.30.
  locked: []
  # The CPU request of each sidecar. A pod annotation overrides it. Autoscalers that target a pod's
  # CPU utilization count it too: use their metric type ContainerResource.
  cpu: 10m
  # The memory request of each sidecar. A pod annotation overrides it.
  memory: 32Mi
  # The CPU limit of a sidecar, such as 500m. Empty: no limit.
  cpuLimit: ""
  # The memory limit of a sidecar, such as 128Mi. Empty: no limit.
  memoryLimit: ""
  # The log level of sidecars and proxies. Short for log in sidecar.config.
  log: info

# Installs the capture rules of new pods. Runs as root on each node. Without it, each pod needs an
# init container with NET_ADMIN, which adds a second or two to startup and is forbidden by the Pod
# Security levels baseline and restricted.
agent:
  # Whether to install the agents.
  enabled: true
  # Whether they raise net.core.rmem_max and wmem_max of their nodes to 16 MiB, for bulk throughput.
  raiseSocketBuffers: false
  # The CPU and memory of each container.
  resources:
    requests: { cpu: 5m, memory: 16Mi }
    limits: { memory: 64Mi }
  # Annotations of the DaemonSet.
  annotations: {}
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the pods.
  podLabels: {}
  # Where the pods run. Pods with sidecars cannot start on a node without an agent.
  nodeSelector: { kubernetes.io/os: linux }
  # The taints that the pods tolerate.
  tolerations: [{ operator: Exists }]
  # The affinity of the pods.
  affinity: {}
  # The priority of the pods. For a system- class, the chart adds the ResourceQuota that allows it.
  priorityClassName: system-node-critical

# Connects pods without sidecars to the mesh: serves their exported Services to other clusters, and
# forwards their traffic to imported services.
proxy:
  # 0: no proxies.
  replicas: 2
  # The CPU and memory of each container.
  resources:
    requests: { cpu: 10m, memory: 32Mi }
    limits: { memory: 256Mi }
  # Annotations of the Deployment.
  annotations: {}
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the pods.
  podLabels: {}
  # Where the pods run.
  nodeSelector: { kubernetes.io/os: linux }
  # The taints that the pods tolerate.
  tolerations: []
  # The affinity of the pods.
  affinity: {}
  # Empty: pods are distributed evenly over zones and nodes.
  topologySpreadConstraints: []
  # The priority of the pods. Empty: the default of the Kubernetes cluster.
  priorityClassName: ""

# The pods and the Service that each Gateway of the Gateway API gets.
ingress:
  # Needs the Gateway API's CRDs. Lets the controller read all Secrets and ConfigMaps, and create
  # Deployments.
  enabled: false
  # The replicas of a new Deployment. Scale it afterwards like any other.
  replicas: 2
  # Settings of `causeway ingress`, as in its configuration file.
  config: ""
  # How long a stopping pod keeps accepting clients. Load balancers must notice within that time.
  shutdownDelaySeconds: 30
  # The Service.
  service:
    # LoadBalancer, NodePort or ClusterIP.
    type: LoadBalancer
    # Local keeps the addresses of clients.
    externalTrafficPolicy: Local
    # Annotations of the Service.
    annotations: {}
  # The CPU and memory of each container.
  resources:
    requests: { cpu: 50m, memory: 64Mi }
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the pods.
  podLabels: {}
  # Where the pods run.
  nodeSelector: { kubernetes.io/os: linux }
  # The taints that the pods tolerate.
  tolerations: []
  # The affinity of the pods.
  affinity: {}
  # Empty: pods are distributed evenly over zones and nodes.
  topologySpreadConstraints: []
  # The priority of the pods. Empty: the default of the Kubernetes cluster.
  priorityClassName: ""

# How the mesh works with Kubernetes NetworkPolicies.
networkPolicy:
  # Installs NetworkPolicies that allow what gateways and proxies need.
  enabled: true
  # Whether calls through the mesh that a NetworkPolicy denies are refused (enforce) or reported
  # (dry-run). Empty: enforce in the production profile, else dry-run.
  mode: ""

# Metrics, traces and access logs of sidecars and proxies. Short for the same keys in
# sidecar.config. Empty: not set.
telemetry:
  # An OTLP receiver, such as http://collector.monitoring:4318. Gateways also push to it.
  # $(HOST_IP) is the address of the pod's node.
  otlpEndpoint: ""
  # grpc, usually on port 4317, or http/protobuf, the default.
  otlpProtocol: ""
  # The time between pushes of the metrics, such as 30s. 0s: only spans.
  otlpInterval: ""
  # The share of requests to trace, from 0 to 1.
  traceSampling: ""
  # Requests that take this long are traced in any case, such as 500ms.
  traceSlow: ""
  # istio: also exposes Istio's standard metrics.
  metricsNaming: ""
  # false: gateways do not learn HTTP methods and paths.
  reportPaths: ""
  # text, json or combined.
  accessLogFormat: ""
  # The shares of lines to write, such as failed=1,all=0.1.
  accessLogSampling: ""
  # The maximum number of lines per second.
  accessLogRate: ""

# Metrics for the Prometheus Operator.
podMonitor:
  # Whether to install PodMonitors.
  enabled: false
  # Whether to also scrape the sidecars in all namespaces.
  sidecars: true
  # Additional labels by which Prometheus selects the PodMonitors.
  labels: {}
  # The scrape interval.
  interval: 30s

# The admin API for users without a Role in this namespace.
teamAccess:
  # With defaults 0.3, members of these groups can use the CLI for the namespaces in which they may
  # create service account tokens. An empty list turns that off.
  groups: ["system:authenticated"]

# Routes may use backends of another namespace only if a ReferenceGrant there allows it.
requireReferenceGrants: false

# Installs the CRDs of the group causeway.mesh, such as AccessPolicy and Route.
definitions: true
# Installs the CRDs for ServiceExport and ServiceImport (multicluster.x-k8s.io). Disable this if
# another product has installed them.
multiclusterDefinitions: true
