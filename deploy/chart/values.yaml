# Only the image is required, and on Alibaba Cloud `cloud.vSwitches`. See ../docs/start/kubernetes.md for the manual.

# Settings for the subnet that Berth chooses. It takes any key of an entry of `subnets`, and every other decision stays automatic.
#   defaultSubnet: {cidr: 10.200.0.0/16, fencing: Lease}
defaultSubnet: {}

# Subnets that you define yourself. Each becomes a VSwitch object. If you remove one
# from this list, its object remains until you run `kubectl delete vswitch NAME`.
# Empty: a first install chooses a range, a tunnel port and network.beside by itself. It keeps those when you add subnets later.
# A first install with subnets and without defaultSubnet decides nothing: it takes ALL new pods, unless you set network.beside.
#   subnets:
#     - cidr: 10.144.0.0/16
#       name: pods                 # the default; must be unique
#       zone: default              # `default` spans all zones; otherwise a value of the node label topology.kubernetes.io/zone
#       exclude: [10.144.0.9-20]   # never assigned
#       fencing: Overlay           # the default of a new subnet; or Manual, or Lease (../docs/addresses/fencing.md)
#       namespaces: [shop, bank]   # only their pods get its addresses; default: all
#       cooling: 30s               # the default; how long a released address stays unused
#       masqueradeExempt: [10.0.0.0/8]   # these destinations see the pods' own addresses
#     - cidr: 198.51.100.128/28    # for pods that hosts outside the cluster know by their addresses (../docs/outside/allowlist.md)
#       name: office
#       autoAssign: false          # only pods that name it get its addresses; the default for an announced range
#       announce: link             # none (the default), link or bgp
#       interface: eth1            # for link; default: the one whose network holds the subnet, or else the uplink
#       routers: [198.51.100.1]    # its packets leave through this one; default: a directly connected eBGP peer, or the node's routes
#       masquerade: false          # default: false if the subnet is announced, and else network.masquerade
subnets: []

# Build the image with `cargo xtask dist` or from deploy/Containerfile.
image:
  repository: localhost/berth
  tag: ""                          # default: the chart's appVersion
  digest: ""                       # sha256:..., in place of a tag
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The pod network: settings for the agent, the berth-cni plugin and the CNI configuration on every node.
network:
  # How pods' packets travel:
  #   overlay   VXLAN between nodes, which may be anywhere. Open UDP port 4789 between them.
  #   direct    like overlay, but with plain routes between nodes on the same layer 2 network
  #   routed    no tunnel: all nodes and pods are on the same layer 2 network
  #   bridge    the CNI project's bridge plugin, with the bridge berth0
  #   secondary another plugin provides the pod network; Berth only assigns addresses on Multus networks, and `subnets` may be empty (../docs/addresses/multus.md)
  # Empty: a new cluster gets the overlay, and an existing one keeps its current mode.
  mode: ""
  # Run beside the cluster's present pod network, such as Flannel or Calico, in overlay or direct mode (../docs/start/existing-cluster.md).
  #   beside:
  #     cidrs: [10.244.0.0/16]     # the other network's pod ranges, in both families; `subnets` must not overlap them
  #     serve: chosen              # the new pods that Berth serves: none, chosen (the default) or all
  #     namespaces: [shop]         # all their pods are chosen
  #     optInNamespaces: ["*"]     # their pods are chosen by Berth's annotations, and so can leave the other network's own policies
  # Empty: an existing cluster keeps its setting. When the other network is gone, end it with {cidrs: none, serve: all}.
  beside: {}
  # NetworkPolicies (../docs/network/network-policy.md): enforce, audit (report what would be denied) or off.
  # Empty: a new cluster enforces, and an existing one keeps its current setting. An upgrade never turns enforcement on.
  policy: ""
  # Whether eBPF forwards pods' packets, translates Services and enforces policies (../docs/network/data-paths.md#datapath-v2):
  #   auto      as far as that is safe on each node
  #   v2        the same, but a node that cannot is an error
  #   v1        no: kernel routes and nftables only
  # Empty: a new cluster gets auto, and an existing one keeps its data path.
  dataPath: ""
  # Whether Berth translates all calls to Services, as kube-proxy does (../docs/network/services.md#run-without-kube-proxy):
  #   auto      on each node that has no kube-proxy
  #   on        also beside kube-proxy, for moving a running cluster
  #   off       never, for example because another network replaces kube-proxy
  replaceKubeProxy: auto
  # For DataPath V2: the cgroup that holds the node's pods and processes, below the root of cgroup v2; $(NODE) is the node's name.
  # Empty: each agent finds its own node's.
  cgroup: ""
  # Whether traffic that leaves the cluster gets the node's address as its source. Default: true in overlay, direct and routed mode.
  #   masquerade: false
  # For nodes that run a routing daemon: an unused kernel table into which the agents write the routes to announce (../docs/outside/bgp.md).
  #   bgp: {routeTable: 200}
  # Whether nodes ping their routers from announced addresses, to find out whether those are reached (../docs/outside/details.md). Default: true.
  #   probeAnnounced: false
  # MTU of the pods' interfaces. Default: the uplink's MTU minus the tunnel overhead.
  #   mtu: 1400
  # UDP port of the VXLAN tunnel. Default: 4789. All nodes must use the same port, so traffic between them is interrupted while a change rolls out.
  #   vxlanPort: 8472
  # Honour the static-address annotations of Calico, kube-ovn, Spiderpool and Terway (../docs/addresses/static-addresses.md).
  #   peerAnnotations: true
  # Name of the CNI network.
  name: pods
  # File name of the CNI configuration. It must sort before every other plugin's file.
  # Beside a network whose file sorts before this default, such as minikube's, the nodes use 00-berth.conflist.
  file: 10-berth.conflist
  # If `mode` is set: extra settings for its CNI plugin, such as {uplink: eth1}; ../docs/network/node.md lists those of berth-cni.
  # If `mode` is empty: a main plugin of your choice, such as {type: macvlan, master: eth1}. The default type is bridge.
  plugin: {}
  # Pods' routes. Default: a default route for each address family that the pod has.
  #   routes: [{dst: 10.0.0.0/8}]
  # CNI plugins to chain after the main one, such as {type: bandwidth, capabilities: {bandwidth: true}}.
  chained: []
  # Folders to install in, besides those that containerd names. Another runtime gets /opt/cni/bin and /etc/cni/net.d unless these are set.
  binDir: ""
  confDir: ""

# The API server's address, as in the kubelets' kubeconfig. Only needed without kube-proxy, if the API server's port is not 6443.
# Empty: use the `kubernetes` Service, and while that does not answer, the address that the node is connected to on port 6443.
apiServer:
  host: ""
  port: 6443

# Extra tolerations for the servers and the operator, which already tolerate control-plane and CriticalAddonsOnly. Agents tolerate all taints.
tolerations: []
# SELinux options of the pods that write to host directories. Default: {type: spc_t, level: s0}
seLinuxOptions: {}

# Pods on ENIs of Alibaba Cloud (../docs/start/alibaba.md). Without credentials here, the servers use their instances' RAM role.
cloud:
  # The ids of the pods' vSwitches, at least one in each zone that has nodes. Set these in place of `subnets`.
  vSwitches: []
  # Pods also get IPv6 addresses. Every vSwitch then needs an IPv6 CIDR. It cannot be changed later.
  ipv6: false
  # Node pools by name, with the fields of a NodePool. A node joins the pool of its label berth.io/pool, and without one the pool `default`.
  # Unless it says otherwise, a pool has shared ENIs, all of cloud.vSwitches, and each instance's own security groups.
  #   pools:
  #     default: {minIdle: 5}
  #     databases: {mode: exclusive, securityGroupIDs: [sg-0abc]}
  pools: {}
  # Let nodes join whose instance type has room for fewer than 12 shared or 7 exclusive pods, as is usual for a control plane.
  allowFewPods: false
  # Calls a minute to the cloud's API, by action; `percent` scales the defaults of the others. For example {percent: 50, AssignPrivateIpAddresses: 800}.
  rates: {}
  # The API's endpoints: vpc needs no Internet access; public does. Default: vpc with cloud.vSwitches, otherwise public.
  endpoints: ""
  # A Secret in this namespace with the keys ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET.
  credentialsSecret: ""
  # The resource group of new ENIs: rg-ID. Required if the credentials are limited to that group.
  resourceGroupID: ""
  # A role to assume: acs:ram::ACCOUNT:role/NAME
  roleArn: ""
  # RRSA: assume that role as the service account berth. acs:ram::ACCOUNT:oidc-provider/ack-rrsa-CLUSTER
  oidcProviderArn: ""

# With a cloud: place pods only on nodes whose ENIs and vSwitches can serve them (../docs/cloud/alibaba-enis.md#scheduling). The API server must reach the
# operator's port 7405. Unset: a new cluster has it, and an existing one keeps its current setting. An upgrade never turns it on.
#   scheduling: {enabled: true}
scheduling: {}

# `server`, `agent` and `operator` each also accept these values:
#   labels: {}                     # of the StatefulSet, DaemonSet or Deployment
#   annotations: {}
#   podLabels: {}
#   podAnnotations: {}
#   priorityClassName: ""          # default: system-cluster-critical; for agents system-node-critical
#   nodeSelector: {}               # a node without an agent gets no pod network, unless it has a shim
#   affinity: {}                   # two servers, or two operators, never share a node; all pods avoid virtual and Windows nodes
#   tolerations: []                # not for agents
#   extraEnv: []                   # of the containers berthd, agent and berth-operator
#   extraVolumes: []
#   extraVolumeMounts: []

# The most servers to run: 3, or 1 to stay with one. On fewer than three nodes one server votes, and the others follow as nodes join.
replicas: 3
server:
  # berthd options, named as in its config.example.toml, such as {history_days: 90}
  config: {}
  nodeSelector: {}
  # StorageClass for the servers' data. Empty: use hostPath, and copy a server's data when its node is drained or deleted.
  # Your storage driver must work without the pod network, because the servers start first.
  # An upgrade cannot change these three values (../docs/operate/upgrades.md#change-the-servers-volumes).
  storageClass: ""
  hostPath: /var/lib/berth
  size: 10Gi
  # Installs an admission policy that holds a rollout while another server is not ready, or if it changes the servers' nodes.
  rolloutGuard: true
  # Whether the operator rebuilds the cluster after a majority of the servers have lost their Nodes or disks (../docs/operate/recovery.md).
  autoRebuild: true
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 2Gi}

# Each server backs itself up, and `kubectl berth restore` restores the newest backup; see ../docs/operate/recovery.md.
backup:
  enabled: true
  intervalSeconds: 21600
  keep: 8                          # backups per server, while the disk has room
  # Backup directory on each server's node, unless s3.url or claim is set. With server.storageClass, each server uses its volume.
  hostPath: /var/lib/berth-backups
  # A ReadWriteMany PersistentVolumeClaim in this namespace. It must work even while new pods cannot get addresses.
  claim: ""
  s3:
    url: ""                        # s3://BUCKET/PREFIX
    secret: ""                     # a Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    endpoint: ""                   # https://HOST; default: AWS
    region: ""                     # default: us-east-1

# Who calls whom, for `berthctl flows`, `enrich` and `whohas` (../docs/network/flows.md).
flows:
  # Whether the nodes record it. Default: a new cluster does, and an existing one keeps its setting.
  #   enabled: false
  # The most that the records take of each node's disk.
  sizeMiB: 64
  # Whether the agents write flows to stdout as JSON lines, for a log shipper. This also turns recording on.
  export: false

agent:
  # Name of a copy of Terway's ConfigMap eni-config in this namespace.
  eniConfig: ""
  # Where a node reads a new pod's labels (../docs/network/network-policy.md#new-pods): runtime, or api-server, which lets it read every pod.
  # Empty: runtime, unless Helm sees a node with CRI-O, Docker or a containerd before 1.6.9.
  podSource: ""
  resources:
    # The eBPF maps count too. With network.dataPath=v1, 32Mi cover an idle agent.
    requests: {cpu: 20m, memory: 96Mi}
    limits: {memory: 256Mi}

operator:
  # Name of this Kubernetes cluster, if several clusters share the same Berth servers.
  cluster: default
  # Set to NAME to sign with your own CAs in the TLS Secrets NAME-client and NAME-peer, for example from cert-manager. Empty: Berth creates its own.
  authoritySecrets: ""
  # Evict a new pod that started too early to get its static address (../docs/addresses/objects.md#pods-that-start-too-early).
  evictEarlyPods: true
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 1Gi}

# Whether Kubernetes' roles view and edit cover IPClaims and their templates, and can read IPQuotas (../docs/addresses/tenants.md).
# Unset: yes on a new install with Helm. An upgrade, Argo CD and `helm template` add only the right to read.
teamRoles: null

# ServiceAccounts, as NAMESPACE/NAME, whose pods get certificates with `berth-operator credentials` (../docs/operate/security.md).
clients:
  # Each pod may act for the node that it runs on (../docs/use/shim.md).
  shims: []
  # They may read, and change nothing.
  observers: []

# Serve /metrics without TLS or authentication on the nodes' ports 7402 (servers), 7403 (operator) and 7404 (agents).
metrics:
  enabled: false
  # Needs the Prometheus operator.
  serviceMonitor: {enabled: false, labels: {}, interval: 30s}
  # The rules of alerts.yaml, also for the Prometheus operator.
  prometheusRule: {enabled: false, labels: {}}

tracing:
  # The collector that takes traces by OTLP over gRPC, also by its Service's name: otel-collector.observability:4317. Empty: no traces.
  endpoint: ""

# Create a NetworkPolicy that allows traffic to Berth's own ports. Most policy engines ignore pods on the host network, as Berth's are.
networkPolicy:
  enabled: false
  # Who may read metrics, as the `from` of an ingress rule. Empty: everybody.
  metricsFrom: []
