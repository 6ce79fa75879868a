names: {kind: IPClaim, plural: ipclaims, singular: ipclaim, shortNames: [ipc]}
scope: Namespaced
description: A static address for one pod, or for pods that share a key. Berth keeps the address until you delete this object. Objects named generated.* show the addresses that an annotation or a rule has made.
columns:
  - {name: Address, type: string, jsonPath: ".status.addresses[0]"}
  - {name: State, type: string, jsonPath: .status.state}
  - {name: Pod, type: string, jsonPath: .status.pod}
  - {name: Node, type: string, jsonPath: .status.node}
spec:
  required: [vSwitchOptions]
  x-kubernetes-validations:
    - {rule: "!has(self.key) || !(has(self.pod) || has(self.interface))", message: "key cannot be combined with pod or interface; remove key, or remove pod and interface"}
    - rule: >-
        (has(self.pod) ? has(oldSelf.pod) && self.pod == oldSelf.pod : !has(oldSelf.pod)) &&
        (has(self.key) ? has(oldSelf.key) && self.key == oldSelf.key : !has(oldSelf.key)) &&
        (has(self.interface) ? has(oldSelf.interface) && self.interface == oldSelf.interface : !has(oldSelf.interface))
      message: pod, interface and key cannot change; create another claim
  properties:
    pod: {type: string, maxLength: 253, pattern: "^[a-z0-9.-]+$", description: "Name of the pod that gets the address. Defaults to this object's name."}
    interface: {type: string, maxLength: 15, pattern: "^[A-Za-z0-9._-]+$", description: "The pod's interface that gets the address. Defaults to eth0."}
    key: {type: string, maxLength: 63, pattern: "^[A-Za-z0-9._-]+$", description: "Gives the address to any pod whose annotation berth.io/claim has this value, one pod at a time."}
    vSwitchOptions: {type: array, minItems: 1, maxItems: 64, items: {type: string}, description: "Names of vSwitches (subnets). The address comes from the first one that has a free address."}
    addresses: {type: array, items: {type: string}, description: "The address to claim, or a range to choose from; one per IP family. Defaults to the running pod's address, or any free one."}
    securityGroupIDs: {type: array, maxItems: 10, items: {type: string}, description: Security groups of the ENI that carries the address.}
status:
  vSwitch: {type: string, description: The vSwitch that the addresses belong to.}
  addresses: {type: array, items: {type: string}, description: The claimed addresses.}
  state: {type: string, description: "One of held (no pod uses the address), bound (a pod uses it), handover (it is moving to another pod) or lost (something else in the cloud has taken it)."}
  pod: {type: string, description: The pod that uses the address.}
  node: {type: string, description: The node of the pod that uses the address.}
