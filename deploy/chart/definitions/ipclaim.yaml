names: {kind: IPClaim, plural: ipclaims, singular: ipclaim, shortNames: [ipc]}
scope: Namespaced
description: A static address for one pod, for pods that share a key, or for the outgoing calls of many pods. Berth keeps the address until you delete this object. Objects named generated.* show the addresses that an annotation or a rule has made.
columns:
  - {name: Address, type: string, jsonPath: ".status.addresses[0]"}
  - {name: State, type: string, jsonPath: .status.state}
  - {name: Pod, type: string, jsonPath: .status.pod}
  - {name: Node, type: string, jsonPath: .status.node}
  - {name: Next, type: string, jsonPath: ".status.nextAddresses[0]"}
spec:
  required: [vSwitchOptions]
  x-kubernetes-validations:
    - {rule: "!has(self.key) || !(has(self.pod) || has(self.interface))", message: "key cannot be combined with pod or interface; remove key, or remove pod and interface"}
    - rule: >-
        (has(self.pod) ? has(oldSelf.pod) && self.pod == oldSelf.pod : !has(oldSelf.pod)) &&
        (has(self.key) ? has(oldSelf.key) && self.key == oldSelf.key : !has(oldSelf.key)) &&
        (has(self.interface) ? has(oldSelf.interface) && self.interface == oldSelf.interface : !has(oldSelf.interface))
      message: pod, interface and key cannot change; create another claim
    - {rule: "!has(self.egress) || !(has(self.pod) || has(self.key) || has(self.interface) || has(self.securityGroupIDs))", message: "egress cannot be combined with pod, key, interface or securityGroupIDs; remove them"}
    - {rule: "has(self.egress) == has(oldSelf.egress)", message: "egress cannot be added or removed; create another claim"}
  properties:
    pod: {type: string, maxLength: 253, pattern: "^[a-z0-9.-]+$", description: "Name of the pod that gets the address. Defaults to this object's name."}
    interface: {type: string, maxLength: 15, pattern: "^[A-Za-z0-9._-]+$", description: "The pod's interface that gets the address. Defaults to eth0."}
    key: {type: string, maxLength: 63, pattern: "^[A-Za-z0-9._-]+$", description: "Gives the address to any pod whose annotation berth.io/claim has this value, one pod at a time."}
    vSwitchOptions: {type: array, minItems: 1, maxItems: 64, items: {type: string}, description: "Names of vSwitches (subnets). The address comes from the first one that has a free address."}
    addresses: {type: array, items: {type: string}, description: "The address to claim, or a range to choose from; one per IP family. Defaults to the running pod's address, or any free one. A change takes effect when a new pod starts."}
    securityGroupIDs: {type: array, maxItems: 10, items: {type: string}, description: Security groups of the ENI that carries the address.}
    egress:
      type: object
      description: Makes the address the source of many pods' calls to outside hosts. It needs an announced vSwitch and the overlay.
      required: [podSelector]
      properties:
        podSelector:
          description: The pods of this namespace whose calls get the address. An empty selector selects all.
          type: object
          x-kubernetes-map-type: atomic
          properties:
            matchLabels:
              description: Labels that must all be present with these values.
              type: object
              maxProperties: 64
              additionalProperties: &value {type: string, maxLength: 63, pattern: "^[A-Za-z0-9._-]*$"}
              x-kubernetes-validations:
                - {rule: "self.all(key, key.matches('^[A-Za-z0-9./_-]+$'))", message: "a label key may contain only letters, digits and ./_-"}
            matchExpressions:
              type: array
              maxItems: 64
              items:
                type: object
                required: [key, operator]
                x-kubernetes-validations:
                  - rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)
                    message: In and NotIn need values; Exists and DoesNotExist take none
                properties:
                  key: {type: string, pattern: "^[A-Za-z0-9./_-]+$", description: The label that this requirement tests.}
                  operator: {type: string, maxLength: 16, enum: [In, NotIn, Exists, DoesNotExist], description: How the label is compared with the values.}
                  values: {type: array, items: *value, description: The label values for In and NotIn.}
        destinations: {type: array, maxItems: 256, items: {type: string}, description: "The addresses and CIDRs of the hosts that see the address. Defaults to all hosts outside the cluster."}
        except: {type: array, maxItems: 256, items: {type: string}, description: "The addresses and CIDRs of hosts that never see the address, even if destinations contains them. Needs cluster version 12."}
        portsPerNode: {type: integer, minimum: 32, maximum: 64512, description: "The number of ports that a node starts with while ports are plentiful. Defaults to 2016. Nodes get more on demand, so it rarely needs a value."}
status:
  vSwitch: {type: string, description: The vSwitch that the addresses belong to.}
  addresses: {type: array, items: {type: string}, description: The claimed addresses.}
  nextVSwitch: {type: string, description: The vSwitch that nextAddresses belong to.}
  nextAddresses: {type: array, items: {type: string}, description: "The addresses that replace the claimed ones when a new pod starts. Absent if no change is pending."}
  state: {type: string, description: "One of held (no pod uses the address), bound (a pod uses it), handover (it is moving to another pod), lost (something else in the cloud has taken it) or egress (pods share it for their calls)."}
  pod: {type: string, description: The pod that uses the address.}
  node: {type: string, description: "The node of the pod that uses the address, or the node that announces an egress address."}
  egress:
    type: object
    description: The state of an egress address.
    properties:
      pods: {type: array, items: {type: string}, description: "The selected pods, at most 100."}
      announcers: {type: array, items: {type: string}, description: "The nodes that announce the address, each while those before it are silent."}
      nodes:
        type: array
        description: The nodes that have selected pods.
        items:
          type: object
          properties:
            name: {type: string, description: The node's name.}
            ports: {type: string, description: "The node's source ports, as ranges that are separated by commas, such as 1024-5055,9088-11103."}
