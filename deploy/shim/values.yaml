# The chart's values for a cluster whose nodes run daemonset.yaml.
subnets:
  - cidr: 10.244.0.0/16
clients:
  shims: [kube-system/example-shim]
# No node has this label, so none gets an agent, or Berth's own plugin.
agent:
  nodeSelector: {example.org/cni: berth}
# Only agents enforce NetworkPolicies.
network:
  policy: "off"
