names: {kind: VSwitch, plural: vswitches, singular: vswitch, shortNames: [vsw]}
scope: Cluster
description: A subnet in one zone, from which pods get addresses. An omitted field keeps its current value in Berth.
columns:
  - {name: Zone, type: string, jsonPath: .status.zone}
  - {name: CIDR, type: string, jsonPath: .status.cidr}
  - {name: IPv6-CIDR, type: string, jsonPath: .status.ipv6Cidr}
  - {name: Used, type: string, jsonPath: .status.used}
  - {name: Free, type: string, jsonPath: .status.free}
  - {name: Announce, type: string, priority: 1, jsonPath: .status.announce}
rules:
  # The status shows which families are in effect. A family that the servers have refused may be removed again.
  - rule: >-
      (has(self.spec.cloudID) || has(self.spec.cidr) || !has(oldSelf.spec.cidr)
      || has(oldSelf.status) && has(oldSelf.status.cidr) && size(oldSelf.status.cidr) == 0)
      && (has(self.spec.ipv6Cidr) || !has(oldSelf.spec.ipv6Cidr)
      || has(oldSelf.status) && has(oldSelf.status.ipv6Cidr) && size(oldSelf.status.ipv6Cidr) == 0)
    message: a vSwitch cannot lose an IP family; put cidr or ipv6Cidr back, or create another vSwitch
spec:
  x-kubernetes-validations:
    - {rule: has(self.cidr) || has(self.ipv6Cidr) || has(self.cloudID), message: "set cidr, ipv6Cidr or both, or cloudID"}
    - rule: "!has(self.cloudID) || !has(self.ipv6Cidr) || has(oldSelf.ipv6Cidr)"
      message: a vSwitch with cloudID cannot gain IPv6; remove ipv6Cidr, or create another vSwitch
    - rule: "self.zone == oldSelf.zone && (has(self.cloudID) ? has(oldSelf.cloudID) && self.cloudID == oldSelf.cloudID : !has(oldSelf.cloudID))"
      message: zone and cloudID cannot change; create another vSwitch
    - {rule: "!has(self.cloudID) || !has(self.fencing)", message: "fencing cannot be set together with cloudID, because the cloud does the fencing; remove fencing"}
    - rule: "!has(self.cloudID) || !has(self.announce) || self.announce.matches('(?i)^ *(none)? *$')"
      message: a vSwitch with cloudID cannot be announced, because the VPC routes its addresses itself; remove announce
  properties:
    zone: {type: string, maxLength: 63, default: default, description: "The zone whose nodes use this subnet, as in their label topology.kubernetes.io/zone. The zone named default spans all zones; with cloudID it stands for the cloud's zone."}
    cidr:
      type: string
      maxLength: 64
      description: The IPv4 subnet. It can change to any CIDR that contains all addresses in use.
      x-kubernetes-validations:
        - {rule: "self.matches('^ *[0-9.]+/[0-9.]+ *$')", message: must be an IPv4 subnet such as 10.144.0.0/16}
    ipv6Cidr:
      type: string
      maxLength: 64
      description: The IPv6 subnet. Without it, pods get no IPv6. It can be added later, except with cloudID, where auto takes the cloud's.
      x-kubernetes-validations:
        - {rule: "self.matches(':.*/[0-9]+ *$') || self == 'auto'", message: "must be an IPv6 subnet such as fd00:144::/64, or auto with cloudID"}
    gateway: {type: string, description: "The IPv4 gateway. Defaults to the subnet's first address; set it to none if the link has no router."}
    ipv6Gateway: {type: string, description: "The IPv6 gateway. Defaults to the subnet's first address; set it to none if the link has no router."}
    exclude: {type: array, items: {type: string}, description: "Addresses, ranges and CIDRs that no pod gets. An empty list removes all exclusions."}
    namespaces:
      type: array
      maxItems: 256
      items: {type: string, maxLength: 63, pattern: "^[a-z0-9-]+$"}
      description: Restricts the subnet to pods in these namespaces. An empty list allows all namespaces.
    autoAssign: {type: boolean, description: "Whether pods that name no vSwitch get its addresses. Defaults to true, but to false for a new subnet that is announced, not masqueraded or named by a PodNetworking beside a pod network."}
    cooling: {type: string, description: "How long a released address stays unused before it is assigned again. Defaults to 30s."}
    fencing: {type: string, enum: [Manual, Lease, Overlay], description: "When a static address may be moved from an unreachable node to another node. Manual waits until the node is confirmed dead; Lease moves it once the node's lease has expired; Overlay also moves an evicted pod's address once all other nodes drop its packets. A new vSwitch gets Overlay with the chart, and else Manual. An existing one keeps its fencing."}
    masquerade: {type: boolean, description: "Whether hosts outside the cluster see the node's address in place of the pod's. Defaults to false if the subnet is announced, and else to the Helm value network.masquerade."}
    masqueradeExempt: {type: array, items: {type: string}, description: "Destinations, as CIDRs, that see the pod's own address although the subnet is masqueraded."}
    announce:
      type: string
      maxLength: 32
      description: "How nodes announce the pods' addresses outside the cluster: none (the default), link (ARP and ND) or bgp."
      x-kubernetes-validations:
        - {rule: "self.matches('(?i)^ *(none|link|bgp)? *$')", message: "must be none, link or bgp"}
    interface: {type: string, description: "With announce link: the nodes' interface. Defaults to the one whose network holds the subnet, or else the uplink."}
    routers: {type: array, maxItems: 2, items: {type: string}, description: "The router through which an announced subnet's packets leave, one for each family. Defaults to a gateway that you set, or a directly connected eBGP peer."}
    cloudID: {type: string, maxLength: 128, description: "The id of this vSwitch in a VPC, such as vsw-0abc. Berth reads its zone, CIDR and gateway from the cloud, and refuses others."}
status:
  zone: {type: string, description: The zone that is in effect.}
  cidr: {type: string, description: The IPv4 subnet that is in effect.}
  ipv6Cidr: {type: string, description: The IPv6 subnet that is in effect.}
  announce: {type: string, description: The announcement that is in effect.}
  managed: {type: array, items: {type: string}, description: "Which of masquerade, masqueradeExempt, announce, interface and routers this object has set. If you remove one of these from it, that returns to its default."}
  used: {type: string, description: "Number of addresses that pods use. On a dual-stack subnet, this counts the family that has more. Warm addresses on nodes do not count."}
  free: {type: string, description: "Number of free addresses that pods can get, in the scarcer family and within the ranges of their networks. It is a string because IPv6 counts need 128 bits."}
