# Only the subnets have to be said. ../kubernetes.md is the manual.

# Where pods get their addresses from: one subnet or more in each zone that has nodes. Each becomes a VSwitch object. If you take one
# out of this list, its object stays until `kubectl delete vswitch`.
#   subnets:
#     - cidr: 10.88.0.0/16
#       name: pods                 # the default; names differ
#       zone: default              # the default; as the nodes' label topology.kubernetes.io/zone says
#       exclude: [10.88.0.9-20]    # never assigned
subnets: []

# `cargo xtask dist` makes the image, and deploy/Containerfile too.
image:
  repository: localhost/berth
  tag: ""                          # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# What runs on every node: the agent, the plugin berth-cni and the network's configuration.
network:
  name: pods
  # Sorts before every other plugin's file in /etc/cni/net.d.
  file: 10-berth.conflist
  # The plugin that makes pods' interfaces, with its own options; Berth's are added. berth-cni itself can do it: ../data-path.md
  plugin:
    type: bridge
    bridge: berth0
    isGateway: true
    forceAddress: true             # the bridge follows a subnet that is enlarged
    ipMasq: false
  # Pods' routes. Default: a default route of each address family that the subnets have.
  #   routes: [{dst: 10.0.0.0/8}]
  # Plugins behind it, for instance {type: portmap, capabilities: {portMappings: true}} for hostPort.
  chained: []
  binDir: /opt/cni/bin
  confDir: /etc/cni/net.d

# The servers: 3 on three nodes, or 1 on a smaller cluster. Of the operator there are two, or one.
replicas: 3
server:
  # Options of berthd, as its config.example.toml has them: {history_days: 90}
  config: {}
  nodeSelector: {}
  # Empty: a folder on the node on which the server first started; it stays on that node.
  # A class of yours must work before pods have addresses.
  storageClass: ""
  hostPath: /var/lib/berth
  size: 10Gi
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 2Gi}

agent:
  # A copy of Terway's ConfigMap eni-config in this namespace.
  eniConfig: ""
  resources:
    requests: {cpu: 20m, memory: 32Mi}
    limits: {memory: 256Mi}

operator:
  # Which Kubernetes cluster this is, if several share these servers.
  cluster: default
  # NAME: sign with your authorities in the TLS Secrets NAME-client and NAME-peer, from cert-manager for instance. Empty: Berth makes its own.
  authoritySecrets: ""
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 1Gi}

# Ports 7402 (servers), 7403 (operator) and 7404 (agents) of the nodes then answer /metrics to everybody, in clear text.
metrics:
  enabled: false
  # Needs the Prometheus operator.
  serviceMonitor: {enabled: false, labels: {}, interval: 30s}

# Allows Berth's ports. Most policy engines ignore pods on the host network, as Berth's are.
networkPolicy:
  enabled: false
  # Who may read metrics, as the `from` of an ingress rule. Empty: everybody.
  metricsFrom: []
