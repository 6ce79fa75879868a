# One object of each kind; docs/addresses/objects.md is the manual. The claims need the namespace shop.
apiVersion: berth.io/v1beta1
kind: VSwitch
metadata: {name: storage}
spec:
  cidr: 10.5.0.0/24
  exclude: [10.5.0.200-220]
---
# The pod db-0 has this address on every node.
apiVersion: berth.io/v1beta1
kind: IPClaim
metadata: {name: db-0, namespace: shop}
spec:
  vSwitchOptions: [storage]
  addresses: [10.5.0.130]
---
# The pods of the Deployment web share three addresses.
apiVersion: berth.io/v1beta1
kind: IPClaimTemplate
metadata: {name: web, namespace: shop}
spec:
  workload: {kind: Deployment, name: web}
  vSwitch: storage
  slots: 3
  addresses: [10.5.0.10-19]
---
# Pods with these labels keep their addresses for ten minutes after their end.
apiVersion: berth.io/v1beta1
kind: PodNetworking
metadata: {name: queues}
spec:
  selector:
    podSelector:
      matchLabels: {app: queue}
      matchExpressions: [{key: tier, operator: NotIn, values: [test]}]
  vSwitchOptions: [storage]
  allocationType: {type: Fixed, releaseStrategy: TTL, releaseAfter: 10m0s}
---
# The namespace has at most 500 addresses, 20 of them static.
apiVersion: berth.io/v1beta1
kind: IPQuota
metadata: {name: addresses, namespace: shop}
spec: {addresses: 500, staticAddresses: 20}
---
# The nodes with the label example.org/rack=a announce the subnets that have `announce: bgp` to this router.
apiVersion: berth.io/v1beta1
kind: BGPPeer
metadata: {name: rack-a}
spec:
  myASN: 64512
  peerASN: 64513
  peerAddress: 192.0.2.1
  communities: ["64512:100"]
  nodeSelectors: [{matchLabels: {example.org/rack: a}}]
---
# In a VPC: a vSwitch, and the pool of the nodes with the label berth.io/pool=workers.
apiVersion: berth.io/v1beta1
kind: VSwitch
metadata: {name: vpc-h}
spec: {zone: cn-hangzhou-h, cidr: 10.6.0.0/20, cloudID: vsw-0abc}
---
apiVersion: berth.io/v1beta1
kind: NodePool
metadata: {name: workers}
spec:
  vSwitchOptions: [vpc-h]
  securityGroupIDs: [sg-0abc]
  minIdle: 3
  reclaimAfter: 10m
