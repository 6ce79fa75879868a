# Berth without Helm, made from the chart beside this file. Say your subnet in subnets.json and your image, then:
#
#   kubectl apply --filename berth.yaml
#
# With this file Berth takes ALL new pods, also from a running network. To run beside one, or for any other setting, use
# `helm template` with the chart. docs/start/kubernetes.md is the manual.
apiVersion: v1
kind: Namespace
metadata:
  name: berth
  labels:
    pod-security.kubernetes.io/enforce: privileged
---
# Some clusters, such as GKE's, admit pods of the critical priority classes only where a quota covers them. It is not meant to limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: berth-critical-pods
  namespace: berth
  labels: {berth.io/owned: "true"}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: berth
  namespace: berth
  labels: {berth.io/owned: "true"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: berth
      app.kubernetes.io/component: server
    # Fewer than three voters have no spare vote to count.
    matchExpressions:
      - {key: berth.io/no-redundancy, operator: DoesNotExist}
---
# Holds a voter's eviction until it has handed its vote over. The operator sets the label only if another node can take the vote.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: berth-voter
  namespace: berth
  labels: {berth.io/owned: "true"}
spec:
  maxUnavailable: 0
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: berth
      app.kubernetes.io/component: server
      berth.io/no-redundancy: holds-vote
---
# On every node: the agent, which answers the plugin, and beside it the containers that get the node's certificate and install the plugin.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth-agent
  namespace: berth
  labels: {berth.io/owned: "true"}
---
# It tells Berth about nodes, pods and workloads, is the certificate authority, applies the configuration objects, and makes the servers' volumes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth-operator
  namespace: berth
  labels: {berth.io/owned: "true"}
---
# The servers, which store who has which address.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth
  namespace: berth
  labels: {berth.io/owned: "true"}
automountServiceAccountToken: false
---
# What the values say about the network. The operator makes a VSwitch object of each subnet, and of network.json the nodes'
# configuration in the ConfigMap berth-node. Without a choice here, a new cluster gets the overlay and a running one keeps its network.
apiVersion: v1
kind: ConfigMap
metadata:
  name: berth-network
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    berth.io/max-cluster-version: "13"
data:
  subnets.json: |
    [
      {
        "cidr": "10.144.0.0/16",
        "name": "pods",
        "zone": "default"
      }
    ]
  defaultRoutes: "true"
  network.json: |
    {
      "chained": [],
      "choice": null,
      "ipam": {
        "endpoints": [
          "unix:///run/berth/agent.sock"
        ],
        "routes": [
          {
            "dst": "0.0.0.0/0"
          }
        ],
        "type": "berth-cni"
      },
      "name": "pods"
    }
---
# What every start is told. The operator's ConfigMap berth-cluster, made once the cluster has begun, wins over it: no server that has
# lost its data begins a second cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: berth-server
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    berth.io/max-cluster-version: "13"
data:
  BERTH_INITIAL_CLUSTER_STATE: new
  BERTH_ALLOW_FLOWS_EXPORT: "false"
  BERTH_CLUSTER_VERSION_HOLD_OFF_S: "600"
  BERTH_CLUSTER_VERSION_WAITS_FOR_AGENTS: "true"
---
# A folder on the node that Kubernetes chooses; the operator makes the volume, and no pod address is needed for that.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: berth
  labels: {berth.io/owned: "true"}
provisioner: berth.io/host-path
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Retain
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bgppeers.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Cluster
  names:
    categories: [berth]
    kind: BGPPeer
    plural: bgppeers
    shortNames:
    - bgpp
    singular: bgppeer
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".spec.peerAddress","name":"Address","type":"string"}
        - {"jsonPath":".spec.peerASN","name":"Peer-ASN","type":"integer"}
        - {"jsonPath":".spec.myASN","name":"My-ASN","type":"integer"}
        - {"jsonPath":".status.nodes","name":"Nodes","type":"integer"}
        - {"jsonPath":".status.established","name":"Established","type":"integer"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "A router to which nodes announce the subnets whose announce is bgp. The fields have MetalLB's names."
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                bfdProfile:
                  description: A field of MetalLB that Berth refuses.
                  type: string
                communities:
                  description: The communities of all routes, such as 65000:100, large:65000:1:2
                    or no-export.
                  items:
                    type: string
                  maxItems: 64
                  type: array
                connectTime:
                  description: A field of MetalLB that Berth refuses.
                  type: string
                disableMP:
                  description: A field of MetalLB. It must be false, because a session offers the
                    address families of its vSwitches.
                  type: boolean
                dualStackAddressFamily:
                  description: A field of MetalLB. It must be true, because a session offers the
                    address families of its vSwitches.
                  type: boolean
                dynamicASN:
                  description: A field of MetalLB that Berth refuses.
                  type: string
                ebgpMultiHop:
                  description: Allows an eBGP router that is not on the nodes' link.
                  type: boolean
                enableGracefulRestart:
                  default: true
                  description: Asks the router to keep a node's routes while its agent restarts.
                  type: boolean
                holdTime:
                  description: The hold time that nodes propose, in whole seconds and at least 3s.
                    Defaults to 90s.
                  type: string
                interface:
                  description: A field of MetalLB that Berth refuses.
                  type: string
                keepaliveTime:
                  description: The time between keepalives, in whole seconds. Defaults to a third
                    of the hold time.
                  type: string
                localASN:
                  description: A field of MetalLB that Berth refuses.
                  format: int64
                  type: integer
                localPref:
                  description: The local preference of all routes, for iBGP. Defaults to 100.
                  format: int64
                  maximum: 4294967295
                  minimum: 0
                  type: integer
                myASN:
                  description: The nodes' AS number. Use the same one in all peers, or routers may
                    stay with a moved pod's old node.
                  format: int64
                  maximum: 4294967295
                  minimum: 1
                  type: integer
                nodeSelectors:
                  description: Only nodes that match one of these selectors connect to the router.
                    Defaults to all nodes.
                  items:
                    properties:
                      matchExpressions:
                        items:
                          properties:
                            key:
                              description: The label that this requirement tests.
                              pattern: ^[A-Za-z0-9./_-]+$
                              type: string
                            operator:
                              description: How the label is compared with the values.
                              enum:
                              - In
                              - NotIn
                              - Exists
                              - DoesNotExist
                              maxLength: 16
                              type: string
                            values:
                              description: The label values for In and NotIn.
                              items:
                                maxLength: 63
                                pattern: ^[A-Za-z0-9._-]*$
                                type: string
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                          x-kubernetes-validations:
                          - message: In and NotIn need values; Exists and DoesNotExist take none
                            rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values)
                              > 0)
                        maxItems: 64
                        type: array
                      matchLabels:
                        additionalProperties:
                          maxLength: 63
                          pattern: ^[A-Za-z0-9._-]*$
                          type: string
                        description: Labels that must all be present with these values.
                        maxProperties: 64
                        type: object
                        x-kubernetes-validations:
                        - message: a label key may contain only letters, digits and ./_-
                          rule: self.all(key, key.matches('^[A-Za-z0-9./_-]+$'))
                    type: object
                    x-kubernetes-map-type: atomic
                  maxItems: 16
                  type: array
                password:
                  description: The password for TCP MD5. Everybody who can read this object sees
                    it, so prefer passwordSecret.
                  type: string
                passwordSecret:
                  description: A Secret whose key password has the password for TCP MD5.
                  properties:
                    name:
                      description: The Secret's name.
                      maxLength: 253
                      pattern: ^[a-z0-9][a-z0-9.-]*$
                      type: string
                    namespace:
                      description: If set, it must be the namespace in which Berth is installed.
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: set the Secret's name
                    rule: has(self.name) || !has(self.__namespace__)
                peerASN:
                  description: The router's AS number. If it equals myASN, the session is iBGP.
                  format: int64
                  maximum: 4294967295
                  minimum: 1
                  type: integer
                peerAddress:
                  description: The router's IPv4 or IPv6 address.
                  minLength: 1
                  type: string
                peerPort:
                  default: 179
                  description: The router's TCP port.
                  maximum: 65535
                  minimum: 1
                  type: integer
                routerID:
                  description: The BGP identifier, as an IPv4 address. By default each node derives
                    its own from its address.
                  type: string
                sourceAddress:
                  description: The address from which the node connects; select that one node with
                    nodeSelectors. Defaults to the node's, if that is on the link to the router.
                  type: string
                vSwitches:
                  description: The router gets only the routes of these vSwitches. Defaults to all
                    with announce bgp.
                  items:
                    minLength: 1
                    type: string
                  maxItems: 256
                  type: array
                vrf:
                  description: A field of MetalLB that Berth refuses.
                  type: string
              required:
              - myASN
              - peerASN
              - peerAddress
              x-kubernetes-validations:
              - message: password and passwordSecret cannot both be set; remove one of them
                rule: self.?password.orValue('') == '' || self.?passwordSecret.?name.orValue('')
                  == ''
              - message: localPref is sent only if myASN equals peerASN (iBGP); remove it
                rule: '!has(self.localPref) || self.myASN == self.peerASN'
              - message: bfdProfile is not supported; remove it, or leave BGP to a routing daemon
                  with the Helm value network.bgp.routeTable
                rule: '!has(self.bfdProfile)'
              - message: vrf is not supported; remove it, or leave BGP to a routing daemon with
                  the Helm value network.bgp.routeTable
                rule: '!has(self.vrf)'
              - message: interface (unnumbered BGP) is not supported; set only peerAddress
                rule: '!has(self.interface)'
              - message: dynamicASN is not supported; set only peerASN
                rule: '!has(self.dynamicASN)'
              - message: localASN is not supported; put its value into myASN
                rule: '!has(self.localASN)'
              - message: connectTime is not supported, because nodes reconnect within seconds; remove
                  it
                rule: '!has(self.connectTime)'
              - message: disableMP cannot be true; remove it, and limit the peer with vSwitches
                rule: '!self.?disableMP.orValue(false)'
              - message: dualStackAddressFamily cannot be false; remove it, and limit the peer with
                  vSwitches
                rule: self.?dualStackAddressFamily.orValue(true)
            status:
              type: object
              properties:
                established:
                  description: Number of nodes whose session is established.
                  type: integer
                inputs:
                  description: Hash of the selected nodes and the Secret, which the operator uses
                    to detect their changes.
                  type: string
                nodes:
                  description: Number of nodes that should have a session.
                  type: integer
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipclaims.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Namespaced
  names:
    categories: [berth]
    kind: IPClaim
    plural: ipclaims
    shortNames:
    - ipc
    singular: ipclaim
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".status.addresses[0]","name":"Address","type":"string"}
        - {"jsonPath":".status.state","name":"State","type":"string"}
        - {"jsonPath":".status.pod","name":"Pod","type":"string"}
        - {"jsonPath":".status.node","name":"Node","type":"string"}
        - {"jsonPath":".status.nextAddresses[0]","name":"Next","type":"string"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "A static address for one pod, for pods that share a key, or for the outgoing calls of many pods. Berth keeps the address until you delete this object. Objects named generated.* show the addresses that an annotation or a rule has made."
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                addresses:
                  description: The address to claim, or a range to choose from; one per IP family.
                    Defaults to the running pod's address, or any free one. A change takes effect
                    when a new pod starts.
                  items:
                    type: string
                  type: array
                egress:
                  description: Makes the address the source of many pods' calls to outside hosts.
                    It needs an announced vSwitch and the overlay.
                  properties:
                    destinations:
                      description: The addresses and CIDRs of the hosts that see the address. Defaults
                        to all hosts outside the cluster.
                      items:
                        type: string
                      maxItems: 256
                      type: array
                    except:
                      description: The addresses and CIDRs of hosts that never see the address,
                        even if destinations contains them. Needs cluster version 12.
                      items:
                        type: string
                      maxItems: 256
                      type: array
                    podSelector:
                      description: The pods of this namespace whose calls get the address. An empty
                        selector selects all.
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                description: The label that this requirement tests.
                                pattern: ^[A-Za-z0-9./_-]+$
                                type: string
                              operator:
                                description: How the label is compared with the values.
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                                maxLength: 16
                                type: string
                              values:
                                description: The label values for In and NotIn.
                                items:
                                  maxLength: 63
                                  pattern: ^[A-Za-z0-9._-]*$
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                            x-kubernetes-validations:
                            - message: In and NotIn need values; Exists and DoesNotExist take none
                              rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values)
                                > 0)
                          maxItems: 64
                          type: array
                        matchLabels:
                          additionalProperties:
                            maxLength: 63
                            pattern: ^[A-Za-z0-9._-]*$
                            type: string
                          description: Labels that must all be present with these values.
                          maxProperties: 64
                          type: object
                          x-kubernetes-validations:
                          - message: a label key may contain only letters, digits and ./_-
                            rule: self.all(key, key.matches('^[A-Za-z0-9./_-]+$'))
                      type: object
                      x-kubernetes-map-type: atomic
                    portsPerNode:
                      description: The number of ports that a node starts with while ports are plentiful.
                        Defaults to 2016. Nodes get more on demand, so it rarely needs a value.
                      maximum: 64512
                      minimum: 32
                      type: integer
                  required:
                  - podSelector
                  type: object
                interface:
                  description: The pod's interface that gets the address. Defaults to eth0.
                  maxLength: 15
                  pattern: ^[A-Za-z0-9._-]+$
                  type: string
                key:
                  description: Gives the address to any pod whose annotation berth.io/claim has
                    this value, one pod at a time.
                  maxLength: 63
                  pattern: ^[A-Za-z0-9._-]+$
                  type: string
                pod:
                  description: Name of the pod that gets the address. Defaults to this object's
                    name.
                  maxLength: 253
                  pattern: ^[a-z0-9.-]+$
                  type: string
                securityGroupIDs:
                  description: Security groups of the ENI that carries the address.
                  items:
                    type: string
                  maxItems: 10
                  type: array
                vSwitchOptions:
                  description: Names of vSwitches (subnets). The address comes from the first one
                    that has a free address.
                  items:
                    type: string
                  maxItems: 64
                  minItems: 1
                  type: array
              required:
              - vSwitchOptions
              x-kubernetes-validations:
              - message: key cannot be combined with pod or interface; remove key, or remove pod
                  and interface
                rule: '!has(self.key) || !(has(self.pod) || has(self.interface))'
              - message: pod, interface and key cannot change; create another claim
                rule: '(has(self.pod) ? has(oldSelf.pod) && self.pod == oldSelf.pod : !has(oldSelf.pod))
                  && (has(self.key) ? has(oldSelf.key) && self.key == oldSelf.key : !has(oldSelf.key))
                  && (has(self.interface) ? has(oldSelf.interface) && self.interface == oldSelf.interface
                  : !has(oldSelf.interface))'
              - message: egress cannot be combined with pod, key, interface or securityGroupIDs;
                  remove them
                rule: '!has(self.egress) || !(has(self.pod) || has(self.key) || has(self.interface)
                  || has(self.securityGroupIDs))'
              - message: egress cannot be added or removed; create another claim
                rule: has(self.egress) == has(oldSelf.egress)
            status:
              type: object
              properties:
                addresses:
                  description: The claimed addresses.
                  items:
                    type: string
                  type: array
                egress:
                  description: The state of an egress address.
                  properties:
                    announcers:
                      description: The nodes that announce the address, each while those before it
                        are silent.
                      items:
                        type: string
                      type: array
                    nodes:
                      description: The nodes that have selected pods.
                      items:
                        properties:
                          name:
                            description: The node's name.
                            type: string
                          ports:
                            description: The node's source ports, as ranges that are separated by
                              commas, such as 1024-5055,9088-11103.
                            type: string
                        type: object
                      type: array
                    pods:
                      description: The selected pods, at most 100.
                      items:
                        type: string
                      type: array
                  type: object
                nextAddresses:
                  description: The addresses that replace the claimed ones when a new pod starts.
                    Absent if no change is pending.
                  items:
                    type: string
                  type: array
                nextVSwitch:
                  description: The vSwitch that nextAddresses belong to.
                  type: string
                node:
                  description: The node of the pod that uses the address, or the node that announces
                    an egress address.
                  type: string
                pod:
                  description: The pod that uses the address.
                  type: string
                state:
                  description: One of held (no pod uses the address), bound (a pod uses it), handover
                    (it is moving to another pod), lost (something else in the cloud has taken it)
                    or egress (pods share it for their calls).
                  type: string
                vSwitch:
                  description: The vSwitch that the addresses belong to.
                  type: string
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipclaimtemplates.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Namespaced
  names:
    categories: [berth]
    kind: IPClaimTemplate
    plural: ipclaimtemplates
    shortNames:
    - ipct
    singular: ipclaimtemplate
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".spec.workload.name","name":"Workload","type":"string"}
        - {"jsonPath":".spec.slots","name":"Slots","type":"integer"}
        - {"jsonPath":".status.used","name":"Used","type":"integer"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "A set of static addresses, called slots, for the pods of one workload. A pod gets the slot that its name last had, else that of its ordinal in a StatefulSet, else a free one."
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                addresses:
                  description: Addresses and ranges that all slots stay within. Defaults to any
                    free address.
                  items:
                    type: string
                  type: array
                overflow:
                  default: Wait
                  description: Whether a new pod waits or gets a dynamic address when all slots
                    are in use.
                  enum:
                  - Wait
                  - Dynamic
                  type: string
                podSelector:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            description: The label that this requirement tests.
                            pattern: ^[A-Za-z0-9./_-]+$
                            type: string
                          operator:
                            description: How the label is compared with the values.
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            maxLength: 16
                            type: string
                          values:
                            description: The label values for In and NotIn.
                            items:
                              maxLength: 63
                              pattern: ^[A-Za-z0-9._-]*$
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values)
                            > 0)
                      maxItems: 64
                      type: array
                    matchLabels:
                      additionalProperties:
                        maxLength: 63
                        pattern: ^[A-Za-z0-9._-]*$
                        type: string
                      description: Labels that must all be present with these values.
                      maxProperties: 64
                      type: object
                      x-kubernetes-validations:
                      - message: a label key may contain only letters, digits and ./_-
                        rule: self.all(key, key.matches('^[A-Za-z0-9./_-]+$'))
                  type: object
                  x-kubernetes-map-type: atomic
                releaseAfter:
                  description: With releaseStrategy TTL, how long an unused slot keeps its address.
                    At least 5m.
                  type: string
                releaseStrategy:
                  default: Never
                  description: When the address of an unused slot is released.
                  enum:
                  - Never
                  - TTL
                  - ScaleDown
                  type: string
                securityGroupIDs:
                  description: Security groups of the ENIs that carry the addresses.
                  items:
                    type: string
                  maxItems: 10
                  type: array
                slots:
                  description: Number of static addresses. A rolling update needs more slots than
                    the workload has replicas.
                  maximum: 256
                  minimum: 1
                  type: integer
                vSwitch:
                  description: Name of the vSwitch (subnet) that the addresses come from.
                  maxLength: 63
                  type: string
                workload:
                  properties:
                    kind:
                      default: Deployment
                      description: The kind of the pods' owner, or CronJob or Rollout, in any spelling
                        that kubectl takes.
                      maxLength: 63
                      pattern: ^[A-Za-z][A-Za-z0-9.-]*$
                      type: string
                    name:
                      description: The workload's name. Kind and name can change only while no pod
                        has a slot.
                      maxLength: 253
                      type: string
                  required:
                  - name
                  type: object
              required:
              - vSwitch
              - slots
              x-kubernetes-validations:
              - message: vSwitch cannot change; create another template
                rule: self.vSwitch == oldSelf.vSwitch
              - message: set workload, podSelector or both
                rule: has(self.workload) || has(self.podSelector)
              - message: releaseAfter is required with releaseStrategy TTL and not allowed without
                  it
                rule: (self.releaseStrategy == 'TTL') == has(self.releaseAfter)
            status:
              type: object
              properties:
                addresses:
                  description: The slots' addresses.
                  items:
                    type: string
                  type: array
                used:
                  description: Number of slots that pods use.
                  type: integer
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipquotas.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Namespaced
  names:
    categories: [berth]
    kind: IPQuota
    plural: ipquotas
    shortNames:
    - ipq
    singular: ipquota
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".status.addresses","name":"Used","type":"integer"}
        - {"jsonPath":".spec.addresses","name":"Limit","type":"integer"}
        - {"jsonPath":".status.staticAddresses","name":"Static-Used","type":"integer"}
        - {"jsonPath":".spec.staticAddresses","name":"Static-Limit","type":"integer"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "Limits how many addresses this namespace may use. The IPv4 and IPv6 addresses of one interface count as one."
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                addresses:
                  description: Maximum number of dynamic and static addresses together. No limit
                    by default.
                  format: int32
                  minimum: 0
                  type: integer
                staticAddresses:
                  description: Maximum number of static addresses (claims), whether or not a pod
                    uses them. No limit by default.
                  format: int32
                  minimum: 0
                  type: integer
              x-kubernetes-validations:
              - message: set addresses, staticAddresses or both
                rule: has(self.addresses) || has(self.staticAddresses)
            status:
              type: object
              properties:
                addresses:
                  description: Number of dynamic and static addresses that the namespace has.
                  type: integer
                staticAddresses:
                  description: Number of static addresses that the namespace has.
                  type: integer
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodepools.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Cluster
  names:
    categories: [berth]
    kind: NodePool
    plural: nodepools
    shortNames:
    - bnp
    singular: nodepool
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".spec.mode","name":"Mode","type":"string"}
        - {"jsonPath":".status.nodes","name":"Nodes","type":"integer"}
        - {"jsonPath":".status.enis","name":"ENIs","type":"integer"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "A group of cloud nodes whose pods get their addresses from ENIs. The label berth.io/pool assigns a node to a pool."
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                acceleration:
                  description: Pods on shared ENIs get ipvlan interfaces instead of veth pairs.
                    Not for Exclusive mode.
                  type: boolean
                blockedENIs:
                  description: IDs of ENIs that get no new pods, and are removed once they are empty.
                  items:
                    type: string
                  type: array
                draining:
                  description: vSwitches from which no new addresses are assigned.
                  items:
                    maxLength: 63
                    type: string
                  maxItems: 64
                  type: array
                eniTags:
                  additionalProperties:
                    type: string
                  description: Tags for new ENIs. Berth ignores ENIs that do not have these tags.
                  type: object
                maxIdle:
                  description: Maximum number of idle (warm) addresses per node. Defaults to 10,
                    or 1 in Exclusive mode, but never less than minIdle.
                  minimum: 0
                  type: integer
                minIdle:
                  default: 0
                  description: Minimum number of idle (warm) addresses that each node keeps ready
                    for new pods.
                  minimum: 0
                  type: integer
                mode:
                  default: Trunk
                  description: How pods use the nodes' ENIs. Cannot be changed while the pool has
                    nodes.
                  enum:
                  - Shared
                  - Trunk
                  - Exclusive
                  type: string
                networkPolicy:
                  description: Has no effect; see networkPolicyExempt.
                  type: boolean
                networkPolicyExempt:
                  description: Turns off NetworkPolicy enforcement on these nodes, regardless of
                    the Helm value network.policy.
                  type: boolean
                reclaimAfter:
                  description: Idle addresses in excess of minIdle are returned to the cloud after
                    this time, such as 10m.
                  type: string
                reclaimBatch:
                  description: How many idle addresses are returned to the cloud in one batch. Defaults
                    to all.
                  minimum: 0
                  type: integer
                reclaimEvery:
                  description: The time between two batches of idle addresses that are returned
                    to the cloud.
                  type: string
                securityGroupIDs:
                  description: Security groups of the pool's ENIs. Defaults to those of each node's
                    instance.
                  items:
                    type: string
                  maxItems: 10
                  type: array
                vSwitchOptions:
                  description: Names of vSwitches with a cloudID, at least one in each zone.
                  items:
                    maxLength: 63
                    type: string
                  maxItems: 64
                  minItems: 1
                  type: array
                vSwitchSelectionPolicy:
                  default: ordered
                  description: 'How to choose among a zone''s vSwitches: in the listed order, at
                    random, or the one with the most free addresses.'
                  enum:
                  - ordered
                  - random
                  - most
                  type: string
                warmUp:
                  description: Number of addresses to prepare once when a node joins the pool.
                  minimum: 0
                  type: integer
              required:
              - vSwitchOptions
              x-kubernetes-validations:
              - message: minIdle exceeds maxIdle; raise maxIdle
                rule: '!has(self.maxIdle) || self.minIdle <= self.maxIdle'
              - message: every vSwitch in draining must also be listed in vSwitchOptions
                rule: '!has(self.draining) || self.draining.all(name, name in self.vSwitchOptions)'
            status:
              type: object
              properties:
                enis:
                  description: Number of ENIs in the pool.
                  type: integer
                nodes:
                  description: Number of nodes in the pool.
                  type: integer
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: podnetworkings.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Cluster
  names:
    categories: [berth]
    kind: PodNetworking
    plural: podnetworkings
    shortNames:
    - pnw
    singular: podnetworking
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".spec.priority","name":"Priority","type":"integer"}
        - {"jsonPath":".spec.allocationType.type","name":"Type","type":"string"}
        - {"jsonPath":".status.pods","name":"Pods","type":"integer"}
        - {"jsonPath":".status.podsOutside","name":"Outside","type":"integer"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "A rule for where the selected pods get their addresses, and whether those are static. Running pods keep their addresses."
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                allocationType:
                  default:
                    type: Elastic
                  properties:
                    releaseAfter:
                      description: With releaseStrategy TTL, how long an unused fixed address is
                        kept. At least 5m.
                      type: string
                    releaseStrategy:
                      description: When a fixed address is released.
                      enum:
                      - Never
                      - TTL
                      - Delete
                      - ScaleDown
                      type: string
                    type:
                      default: Elastic
                      description: Elastic assigns dynamic addresses. With Fixed, standalone and
                        StatefulSet pods keep their addresses. ElasticOnly rejects pods that request
                        a static address.
                      enum:
                      - Elastic
                      - Fixed
                      - ElasticOnly
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: type Fixed requires a releaseStrategy
                    rule: self.type != 'Fixed' || has(self.releaseStrategy)
                  - message: releaseStrategy TTL requires releaseAfter, such as 10m
                    rule: self.type != 'Fixed' || self.?releaseStrategy.orValue('') != 'TTL' ||
                      has(self.releaseAfter)
                eniOptions:
                  properties:
                    eniType:
                      description: Where the pods get their addresses. Default uses what their node
                        has, ENI gives each pod its own ENI (only on exclusive nodes), and Trunk
                        gives each a member ENI of its node's trunk.
                      enum:
                      - Default
                      - ENI
                      - Trunk
                      type: string
                  type: object
                priority:
                  default: 0
                  description: If several rules match a pod, the highest priority wins. Ties go
                    to the name that sorts first.
                  format: int32
                  type: integer
                securityGroupIDs:
                  description: Security groups of the pods' ENIs, on nodes of any mode. Defaults
                    to those of the node's pool. They do not judge traffic between pods on shared
                    ENIs of one node.
                  items:
                    type: string
                  maxItems: 10
                  type: array
                selector:
                  description: The pods that this rule applies to. If podSelector and namespaceSelector
                    are both set, both must match. If nothing is set, no pod matches.
                  properties:
                    matchAll:
                      description: Selects every pod in every namespace.
                      type: boolean
                    namespaceSelector:
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                description: The label that this requirement tests.
                                pattern: ^[A-Za-z0-9./_-]+$
                                type: string
                              operator:
                                description: How the label is compared with the values.
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                                maxLength: 16
                                type: string
                              values:
                                description: The label values for In and NotIn.
                                items:
                                  maxLength: 63
                                  pattern: ^[A-Za-z0-9._-]*$
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                            x-kubernetes-validations:
                            - message: In and NotIn need values; Exists and DoesNotExist take none
                              rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values)
                                > 0)
                          maxItems: 64
                          type: array
                        matchLabels:
                          additionalProperties:
                            maxLength: 63
                            pattern: ^[A-Za-z0-9._-]*$
                            type: string
                          description: Labels that must all be present with these values.
                          maxProperties: 64
                          type: object
                          x-kubernetes-validations:
                          - message: a label key may contain only letters, digits and ./_-
                            rule: self.all(key, key.matches('^[A-Za-z0-9./_-]+$'))
                      type: object
                      x-kubernetes-map-type: atomic
                    podSelector:
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                description: The label that this requirement tests.
                                pattern: ^[A-Za-z0-9./_-]+$
                                type: string
                              operator:
                                description: How the label is compared with the values.
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                                maxLength: 16
                                type: string
                              values:
                                description: The label values for In and NotIn.
                                items:
                                  maxLength: 63
                                  pattern: ^[A-Za-z0-9._-]*$
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                            x-kubernetes-validations:
                            - message: In and NotIn need values; Exists and DoesNotExist take none
                              rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values)
                                > 0)
                          maxItems: 64
                          type: array
                        matchLabels:
                          additionalProperties:
                            maxLength: 63
                            pattern: ^[A-Za-z0-9._-]*$
                            type: string
                          description: Labels that must all be present with these values.
                          maxProperties: 64
                          type: object
                          x-kubernetes-validations:
                          - message: a label key may contain only letters, digits and ./_-
                            rule: self.all(key, key.matches('^[A-Za-z0-9./_-]+$'))
                      type: object
                      x-kubernetes-map-type: atomic
                  type: object
                  x-kubernetes-validations:
                  - message: matchAll selects every pod; remove it or the selectors
                    rule: '!self.?matchAll.orValue(false) || !(has(self.podSelector) || has(self.namespaceSelector))'
                vSwitchOptions:
                  description: The vSwitches (subnets) that the pods' addresses come from, by name
                    or cloudID. On a cloud, one that no pool lists is closed to other pods.
                  items:
                    minLength: 1
                    type: string
                  maxItems: 64
                  type: array
                vSwitchSelectOptions:
                  properties:
                    vSwitchSelectionPolicy:
                      description: 'How to choose among the vSwitches: in the listed order, at random,
                        or the one with the most free addresses.'
                      enum:
                      - ordered
                      - random
                      - most
                      type: string
                  type: object
            status:
              type: object
              properties:
                pods:
                  description: Number of pods that this rule applies to.
                  type: integer
                podsOutside:
                  description: Number of those pods that run outside its vSwitches or security groups.
                    Each has an event with the remedy.
                  type: integer
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: vswitches.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    berth.io/max-cluster-version: "13"
spec:
  group: berth.io
  scope: Cluster
  names:
    categories: [berth]
    kind: VSwitch
    plural: vswitches
    shortNames:
    - vsw
    singular: vswitch
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {"jsonPath":".status.zone","name":"Zone","type":"string"}
        - {"jsonPath":".status.cidr","name":"CIDR","type":"string"}
        - {"jsonPath":".status.ipv6Cidr","name":"IPv6-CIDR","type":"string"}
        - {"jsonPath":".status.used","name":"Used","type":"string"}
        - {"jsonPath":".status.free","name":"Free","type":"string"}
        - {"jsonPath":".status.announce","name":"Announce","priority":1,"type":"string"}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: "A subnet in one zone, from which pods get addresses. An omitted field keeps its current value in Berth."
          type: object
          required: [spec]
          x-kubernetes-validations:
            - message: a vSwitch cannot lose an IP family; put cidr or ipv6Cidr back, or create
                another vSwitch
              rule: (has(self.spec.cloudID) || has(self.spec.cidr) || !has(oldSelf.spec.cidr)
                || has(oldSelf.status) && has(oldSelf.status.cidr) && size(oldSelf.status.cidr)
                == 0) && (has(self.spec.ipv6Cidr) || !has(oldSelf.spec.ipv6Cidr) || has(oldSelf.status)
                && has(oldSelf.status.ipv6Cidr) && size(oldSelf.status.ipv6Cidr) == 0)
          properties:
            spec:
              type: object
              properties:
                announce:
                  description: 'How nodes announce the pods'' addresses outside the cluster: none
                    (the default), link (ARP and ND) or bgp.'
                  maxLength: 32
                  type: string
                  x-kubernetes-validations:
                  - message: must be none, link or bgp
                    rule: self.matches('(?i)^ *(none|link|bgp)? *$')
                autoAssign:
                  description: Whether pods that name no vSwitch get its addresses. Defaults to
                    true, but to false for a new subnet that is announced, not masqueraded or named
                    by a PodNetworking beside a pod network.
                  type: boolean
                cidr:
                  description: The IPv4 subnet. It can change to any CIDR that contains all addresses
                    in use.
                  maxLength: 64
                  type: string
                  x-kubernetes-validations:
                  - message: must be an IPv4 subnet such as 10.144.0.0/16
                    rule: self.matches('^ *[0-9.]+/[0-9.]+ *$')
                cloudID:
                  description: The id of this vSwitch in a VPC, such as vsw-0abc. Berth reads its
                    zone, CIDR and gateway from the cloud, and refuses others.
                  maxLength: 128
                  type: string
                cooling:
                  description: How long a released address stays unused before it is assigned again.
                    Defaults to 30s.
                  type: string
                exclude:
                  description: Addresses, ranges and CIDRs that no pod gets. An empty list removes
                    all exclusions.
                  items:
                    type: string
                  type: array
                fencing:
                  description: When a static address may be moved from an unreachable node to another
                    node. Manual waits until the node is confirmed dead; Lease moves it once the
                    node's lease has expired; Overlay also moves an evicted pod's address once all
                    other nodes drop its packets. A new vSwitch gets Overlay with the chart, and
                    else Manual. An existing one keeps its fencing.
                  enum:
                  - Manual
                  - Lease
                  - Overlay
                  type: string
                gateway:
                  description: The IPv4 gateway. Defaults to the subnet's first address; set it
                    to none if the link has no router.
                  type: string
                interface:
                  description: 'With announce link: the nodes'' interface. Defaults to the one whose
                    network holds the subnet, or else the uplink.'
                  type: string
                ipv6Cidr:
                  description: The IPv6 subnet. Without it, pods get no IPv6. It can be added later,
                    except with cloudID, where auto takes the cloud's.
                  maxLength: 64
                  type: string
                  x-kubernetes-validations:
                  - message: must be an IPv6 subnet such as fd00:144::/64, or auto with cloudID
                    rule: self.matches(':.*/[0-9]+ *$') || self == 'auto'
                ipv6Gateway:
                  description: The IPv6 gateway. Defaults to the subnet's first address; set it
                    to none if the link has no router.
                  type: string
                masquerade:
                  description: Whether hosts outside the cluster see the node's address in place
                    of the pod's. Defaults to false if the subnet is announced, and else to the
                    Helm value network.masquerade.
                  type: boolean
                masqueradeExempt:
                  description: Destinations, as CIDRs, that see the pod's own address although the
                    subnet is masqueraded.
                  items:
                    type: string
                  type: array
                namespaces:
                  description: Restricts the subnet to pods in these namespaces. An empty list allows
                    all namespaces.
                  items:
                    maxLength: 63
                    pattern: ^[a-z0-9-]+$
                    type: string
                  maxItems: 256
                  type: array
                routers:
                  description: The router through which an announced subnet's packets leave, one
                    for each family. Defaults to a gateway that you set, or a directly connected
                    eBGP peer.
                  items:
                    type: string
                  maxItems: 2
                  type: array
                zone:
                  default: default
                  description: The zone whose nodes use this subnet, as in their label topology.kubernetes.io/zone.
                    The zone named default spans all zones; with cloudID it stands for the cloud's
                    zone.
                  maxLength: 63
                  type: string
              x-kubernetes-validations:
              - message: set cidr, ipv6Cidr or both, or cloudID
                rule: has(self.cidr) || has(self.ipv6Cidr) || has(self.cloudID)
              - message: a vSwitch with cloudID cannot gain IPv6; remove ipv6Cidr, or create another
                  vSwitch
                rule: '!has(self.cloudID) || !has(self.ipv6Cidr) || has(oldSelf.ipv6Cidr)'
              - message: zone and cloudID cannot change; create another vSwitch
                rule: 'self.zone == oldSelf.zone && (has(self.cloudID) ? has(oldSelf.cloudID) &&
                  self.cloudID == oldSelf.cloudID : !has(oldSelf.cloudID))'
              - message: fencing cannot be set together with cloudID, because the cloud does the
                  fencing; remove fencing
                rule: '!has(self.cloudID) || !has(self.fencing)'
              - message: a vSwitch with cloudID cannot be announced, because the VPC routes its
                  addresses itself; remove announce
                rule: '!has(self.cloudID) || !has(self.announce) || self.announce.matches(''(?i)^
                  *(none)? *$'')'
            status:
              type: object
              properties:
                announce:
                  description: The announcement that is in effect.
                  type: string
                cidr:
                  description: The IPv4 subnet that is in effect.
                  type: string
                free:
                  description: Number of free addresses that pods can get, in the scarcer family and
                    within the ranges of their networks. It is a string because IPv6 counts need 128
                    bits.
                  type: string
                ipv6Cidr:
                  description: The IPv6 subnet that is in effect.
                  type: string
                managed:
                  description: Which of masquerade, masqueradeExempt, announce, interface and routers
                    this object has set. If you remove one of these from it, that returns to its default.
                  items:
                    type: string
                  type: array
                used:
                  description: Number of addresses that pods use. On a dual-stack subnet, this counts
                    the family that has more. Warm addresses on nodes do not count.
                  type: string
                zone:
                  description: The zone that is in effect.
                  type: string
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
# It asks for the certificate of its own node; the operator signs no other. Events say what is wrong with the node's network.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-agent
  labels: {berth.io/owned: "true"}
  annotations:
    berth.io/max-cluster-version: "13"
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create, get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-operator
  labels: {berth.io/owned: "true"}
  annotations:
    berth.io/max-cluster-version: "13"
rules:
  - apiGroups: [""]
    resources: [nodes, namespaces, pods]
    verbs: [list, watch]
  # To remove moved addresses from old pods. An admission policy refuses any other change.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [get, patch]
  # To replace a pod that started too early to get its static address.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
  # No subnet may hold the API server's addresses.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [kubernetes]
    verbs: [get]
  # Kubelets report the pods that get no network.
  - apiGroups: [""]
    resources: [events]
    verbs: [watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # A first install reads the other network's ranges and settings.
  - {apiGroups: [crd.projectcalico.org, projectcalico.org], resources: [ippools, felixconfigurations], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [cilium-config], verbs: [get]}
  # `check` names the webhooks that would keep Berth from starting.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations], verbs: [list]}
  # Their Services, and that of the traces' collector.
  - {apiGroups: [""], resources: [services], verbs: [get]}
  # These policies stop covering a pod that moves to Berth, so `check` warns if there are any.
  - {apiGroups: [crd.projectcalico.org, projectcalico.org], resources: [networkpolicies, globalnetworkpolicies], verbs: [list]}
  - {apiGroups: [cilium.io], resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies], verbs: [list]}
  - {apiGroups: [policy.networking.k8s.io], resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies], verbs: [list]}
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [statefulsets, deployments, daemonsets]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [list, watch]
  - apiGroups: [argoproj.io]
    resources: [rollouts]
    verbs: [list, watch]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [list, watch]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/approval, certificatesigningrequests/status]
    verbs: [update]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [berth.io/client]
    verbs: [approve, sign]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [berth.io]
    resources: [vswitches, ipclaims, ipclaimtemplates, ipquotas, nodepools, podnetworkings, bgppeers]
    verbs: [list, watch, patch]
  - apiGroups: [berth.io]
    resources: [vswitches/status, ipclaims/status, ipclaimtemplates/status, ipquotas/status, nodepools/status, podnetworkings/status, bgppeers/status]
    verbs: [update]
  # The subnets and pools of the values.
  - apiGroups: [berth.io]
    resources: [vswitches]
    verbs: [get, create]
  - apiGroups: [berth.io]
    resources: [vswitches]
    verbs: [delete]
  # Copies of Terway's rules, and the generated claims.
  - apiGroups: [berth.io]
    resources: [podnetworkings, ipclaims]
    verbs: [create, delete]
  - apiGroups: [network.alibabacloud.com]
    resources: [podnetworkings]
    verbs: [list, watch]
  # An object that goes with its definition leaves Berth as it is.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - vswitches.berth.io
      - ipclaims.berth.io
      - ipclaimtemplates.berth.io
      - ipquotas.berth.io
      - nodepools.berth.io
      - podnetworkings.berth.io
      - bgppeers.berth.io
      - podnetworkings.network.alibabacloud.com
    verbs: [get]
  # Virtual machines keep their addresses. A cluster need not have these kinds.
  - apiGroups: [kubevirt.io]
    resources: [virtualmachines, virtualmachineinstances, virtualmachineinstancemigrations]
    verbs: [list, watch]
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims]
    verbs: [list, watch]
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims/status]
    verbs: [update]
  # The hooks that an earlier uninstall has left, in any namespace.
  - {apiGroups: [batch], resources: [jobs], resourceNames: [berth-uninstall], verbs: [delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-cleanup], verbs: [delete]}
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [berth-cleanup, berth-uninstall], verbs: [list, delete]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [roles, rolebindings], resourceNames: [berth-cleanup], verbs: [list, delete]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings], resourceNames: [berth-uninstall], verbs: [list, delete]}
  # On which node a server's volume is, and whether an earlier installation has left one.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list]
  # An admission policy refuses the deletion of any but a server's released volume.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [create, delete]
---
# Deleting a manifest runs no hooks, and takes the operator's rights away at once. So the operator keeps a spare account, with which it
# removes its finalizers and restores the servers' Services. It also records the installation for `kubectl berth uninstall`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-removal
  labels: {berth.io/owned: "true"}
rules:
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings], resourceNames: [berth-finalizers], verbs: [create, patch, delete]}
  - {apiGroups: [""], resources: [services], resourceNames: [berth-0, berth-1, berth-2], verbs: [create, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-installation], verbs: [create, patch]}
  # An interrupted `kubectl berth uninstall --purge` leaves this.
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-purge], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-view
  labels:
    berth.io/owned: "true"
    app.kubernetes.io/name: berth
    app.kubernetes.io/component: teams
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [berth.io]
    resources: [ipclaims, ipclaimtemplates, ipquotas]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-agent
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-agent}
subjects:
  - {kind: ServiceAccount, name: berth-agent, namespace: berth}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-operator
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-operator}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: berth}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-removal
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-removal}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: berth}
---
# Where the servers are, and whether a pod stops because Berth was deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-agent
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    berth.io/max-cluster-version: "13"
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-hosts]
    verbs: [list, watch]
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-agent], verbs: [get, watch]}
---
# Kubernetes cannot restrict "create" to names. The role names all three servers, because some may outlast a lower `replicas`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-operator
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    berth.io/max-cluster-version: "13"
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [berth-operator]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - berth-authority
      - berth-member-0
      - berth-member-1
      - berth-member-2
      - berth-copy-a-0
      - berth-copy-a-1
      - berth-copy-a-2
      - berth-copy-a-3
      - berth-copy-a-4
      - berth-copy-a-5
      - berth-copy-a-6
      - berth-copy-a-7
      - berth-copy-b-0
      - berth-copy-b-1
      - berth-copy-b-2
      - berth-copy-b-3
      - berth-copy-b-4
      - berth-copy-b-5
      - berth-copy-b-6
      - berth-copy-b-7
      - berth-copy-c-0
      - berth-copy-c-1
      - berth-copy-c-2
      - berth-copy-c-3
      - berth-copy-c-4
      - berth-copy-c-5
      - berth-copy-c-6
      - berth-copy-c-7
    verbs: [get, update]
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-copy, berth-disks], verbs: [get, update]}
  # The cluster version, for the policy that refuses a late rollback.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-version], verbs: [get, update]}
  # A rebuild's lock, the nodes' objections to it, and their folders.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-rebuild], verbs: [get, update, delete]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [get, list]}
  # One operator must stay while a drain waits for it.
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [create]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [berth-operator], verbs: [get, delete]}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-ca, berth-members, berth-node]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-cluster, berth-decision, berth-network]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-hosts]
    verbs: [get, list, watch, update]
  # To move a server to another node, and to tell servers at once that berth-hosts has changed.
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      - berth-0
      - berth-1
      - berth-2
    verbs: [patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      - data-berth-0
      - data-berth-1
      - data-berth-2
    verbs: [get, delete]
  # To add servers and a second operator as nodes come.
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [berth]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [deployments/scale]
    resourceNames: [berth-operator]
    verbs: [get, patch]
  # Only as a dry run: before Kubernetes 1.33, a refused Service is the one way to learn the Service CIDRs.
  - apiGroups: [""]
    resources: [services]
    verbs: [create]
  # Those that BGPPeer objects and operator.authoritySecrets name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
  - apiGroups: [""]
    resources: [services]
    resourceNames:
      - berth
      - berth-0
      - berth-1
      - berth-2
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  # To start a server on the node that has its data, before a spare server takes it.
  - {apiGroups: [""], resources: [pods/binding], resourceNames: [berth-0, berth-1, berth-2], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-removal
  namespace: berth
  labels: {berth.io/owned: "true"}
rules:
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [berth-finalizers], verbs: [create, patch, delete]}
  - {apiGroups: [""], resources: [serviceaccounts/token], resourceNames: [berth-finalizers], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-agent
  namespace: berth
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-agent}
subjects:
  - {kind: ServiceAccount, name: berth-agent, namespace: berth}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-operator
  namespace: berth
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-operator}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: berth}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-removal
  namespace: berth
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-removal}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: berth}
---
# For people and programs in the cluster; the leader is found by itself.
apiVersion: v1
kind: Service
metadata:
  name: berth
  namespace: berth
  labels:
    berth.io/owned: "true"
    app.kubernetes.io/name: berth
    app.kubernetes.io/component: server
spec:
  selector:
    app.kubernetes.io/name: berth
    app.kubernetes.io/component: server
  ports:
    - {name: client, port: 7400}
---
# One server each. The servers remember each other by these addresses, so they outlive the release, as the data do.
apiVersion: v1
kind: Service
metadata:
  name: berth-0
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD must not delete it in a sync that is refused.
    argocd.argoproj.io/sync-options: PruneLast=true
spec:
  selector:
    statefulset.kubernetes.io/pod-name: berth-0
  publishNotReadyAddresses: true
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
---
# One server each. The servers remember each other by these addresses, so they outlive the release, as the data do.
apiVersion: v1
kind: Service
metadata:
  name: berth-1
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD must not delete it in a sync that is refused.
    argocd.argoproj.io/sync-options: PruneLast=true
spec:
  selector:
    statefulset.kubernetes.io/pod-name: berth-1
  publishNotReadyAddresses: true
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
---
# One server each. The servers remember each other by these addresses, so they outlive the release, as the data do.
apiVersion: v1
kind: Service
metadata:
  name: berth-2
  namespace: berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD must not delete it in a sync that is refused.
    argocd.argoproj.io/sync-options: PruneLast=true
spec:
  selector:
    statefulset.kubernetes.io/pod-name: berth-2
  publishNotReadyAddresses: true
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: berth-agent
  namespace: berth
  labels:
    app.kubernetes.io/name: berth
    app.kubernetes.io/component: agent
    "berth.io/owned": "true"
  annotations:
    berth.io/max-cluster-version: "13"
    "berth.io/replicas": "3"
    "berth.io/storage": "berth 10Gi /var/lib/berth"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: berth
      app.kubernetes.io/component: agent
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: berth
        app.kubernetes.io/component: agent
      annotations:
        berth.io/max-cluster-version: "13"
    spec:
      serviceAccountName: berth-agent
      # Only the two containers that speak with Kubernetes have a token.
      automountServiceAccountToken: false
      priorityClassName: "system-node-critical"
      hostNetwork: true
      # It looks which sandboxes still live.
      hostPID: true
      dnsPolicy: Default
      enableServiceLinks: true
      terminationGracePeriodSeconds: 10
      tolerations:
        - {operator: Exists}
        - {key: berth.io/rollback-guard, operator: Exists, effect: NoSchedule}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: type
                operator: NotIn
                values:
                - virtual-kubelet
              - key: kubernetes.io/os
                operator: NotIn
                values:
                - windows
      securityContext:
        seLinuxOptions: {"level":"s0","type":"spc_t"}
      initContainers:
        - name: certificate
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berth-operator, node, --certificate-only]
          env: &node
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: BERTH_TLS_CA
              value: /etc/berth/ca/client-ca.pem
            - name: BERTH_TLS_CERT
              value: /var/lib/berth-agent/tls/node.pem
            - name: BERTH_TLS_KEY
              value: /var/lib/berth-agent/tls/node.key
            - name: BERTH_HOSTS_FILE
              value: /var/lib/berth-agent/hosts
            - name: BERTH_POD_SOURCE
              value: runtime
            - name: BERTH_AGENT_BESIDE_CIDRS
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_BESIDE_CIDRS, optional: true}}
            - name: BERTH_CLUSTER
              value: "default"
            - name: BERTH_LOG_FORMAT
              value: json
          resources: {"limits":{"memory":"128Mi"},"requests":{"cpu":"5m","memory":"16Mi"}}
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: ca, mountPath: /etc/berth/ca, readOnly: true}
            - {name: state, mountPath: /var/lib/berth-agent}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        - name: prepare
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berth-operator, prepare-node]
          resources: {"limits":{"memory":"128Mi"},"requests":{"cpu":"5m","memory":"16Mi"}}
          securityContext: {runAsUser: 0, privileged: true}
          env:
            - name: BERTH_RECORDED_DATA_PATH
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_DATA_PATH, optional: true}}
            - name: BERTH_AGENT_IPAM_ONLY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_IPAM_ONLY, optional: true}}
      containers:
        - name: agent
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berth-operator, run-agent]
          env:
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: BERTH_ENDPOINTS
              value: "https://$(BERTH_0_SERVICE_HOST):7400,https://$(BERTH_1_SERVICE_HOST):7400,https://$(BERTH_2_SERVICE_HOST):7400"
            - name: BERTH_HOSTS_FILE
              value: /var/lib/berth-agent/hosts
            - name: BERTH_TLS_CA
              value: /etc/berth/ca/client-ca.pem
            - name: BERTH_TLS_CERT
              value: /var/lib/berth-agent/tls/node.pem
            - name: BERTH_TLS_KEY
              value: /var/lib/berth-agent/tls/node.key
            - name: BERTH_LOG_FORMAT
              value: json
            - name: BERTH_AGENT_NODE_IPS
              valueFrom: {fieldRef: {fieldPath: status.hostIPs}}
            - name: BERTH_AGENT_API_SERVICE_IP
              value: $(KUBERNETES_SERVICE_HOST)
            - name: BERTH_AGENT_OVERLAY_NETWORKS
              value: "pods"
            - name: BERTH_AGENT_VXLAN_PORT
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_VXLAN_PORT, optional: true}}
            - name: BERTH_AGENT_OVERLAY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_OVERLAY, optional: true}}
            - name: BERTH_AGENT_POD_CIDRS
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_POD_CIDRS, optional: true}}
            - name: BERTH_AGENT_UPLINK
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_UPLINK, optional: true}}
            - name: BERTH_AGENT_SECONDARY_ONLY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_SECONDARY_ONLY, optional: true}}
            - name: BERTH_AGENT_BESIDE_CIDRS
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_BESIDE_CIDRS, optional: true}}
            - name: BERTH_AGENT_NETWORK_POLICY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_NETWORK_POLICY, optional: true}}
            - name: BERTH_AGENT_FLOWS
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_FLOWS, optional: true}}
            - name: BERTH_AGENT_FLOWS_SIZE_MIB
              value: "64"
            - name: BERTH_RECORDED_DATA_PATH
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_DATA_PATH, optional: true}}
            - name: BERTH_AGENT_IPAM_ONLY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_IPAM_ONLY, optional: true}}
            - name: BERTH_AGENT_BPF_DIR
              value: /host/sys/fs/bpf/berth
            - name: BERTH_AGENT_CGROUP
              value: "/host/cgroup"
            - name: BERTH_AGENT_FIND_CGROUP
              value: "true"
          resources: {"limits":{"memory":"256Mi"},"requests":{"cpu":"20m","memory":"96Mi"}}
          # It enters pods' network namespaces, and loads eBPF programs.
          securityContext:
            runAsUser: 0
            privileged: true
          volumeMounts:
            - {name: run, mountPath: /run, mountPropagation: HostToContainer}
            - {name: run, mountPath: /var/run, mountPropagation: HostToContainer}
            - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
            - {name: netns, mountPath: /var/run/netns, mountPropagation: HostToContainer}
            - {name: sys-fs, mountPath: /host/sys/fs}
            # Whether the node has Terway, and which pods that has set up.
            - {name: cni-state, mountPath: /var/lib/cni, readOnly: true}
            # For machine-id. Some nodes have none, and a missing file cannot be mounted.
            - {name: etc, mountPath: /host/etc, readOnly: true}
            - {name: ca, mountPath: /etc/berth/ca, readOnly: true}
            - {name: state, mountPath: /var/lib/berth-agent}
        - name: node
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berth-operator, node]
          env: *node
          resources: {"limits":{"memory":"128Mi"},"requests":{"cpu":"5m","memory":"16Mi"}}
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: socket, mountPath: /run/berth}
            - {name: ca, mountPath: /etc/berth/ca, readOnly: true}
            - {name: state, mountPath: /var/lib/berth-agent}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        # It asks the runtime for new pods' labels and for its CNI folders, and writes there. So it has the node's root, and no token.
        - name: install
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berth-operator, install]
          env:
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: BERTH_VOLUMES
              value: "/var/lib/berth"
            - name: BERTH_CONFLIST
              value: /etc/berth/network/10-berth.conflist
            - name: BERTH_AGENT_OVERLAY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_OVERLAY, optional: true}}
            - name: BERTH_AGENT_SECONDARY_ONLY
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_SECONDARY_ONLY, optional: true}}
            - name: BERTH_AGENT_BESIDE_CIDRS
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_BESIDE_CIDRS, optional: true}}
            - name: BERTH_CLUSTER
              value: "default"
            - name: BERTH_LOG_FORMAT
              value: json
          resources: {"limits":{"memory":"128Mi"},"requests":{"cpu":"5m","memory":"16Mi"}}
          securityContext: {runAsUser: 0, privileged: true}
          volumeMounts:
            - {name: network, mountPath: /etc/berth/network, readOnly: true}
      volumes:
        - {name: run, hostPath: {path: /run}}
        - {name: netns, hostPath: {path: /var/run/netns, type: DirectoryOrCreate}}
        - {name: sys-fs, hostPath: {path: /sys/fs}}
        - {name: socket, hostPath: {path: /run/berth, type: DirectoryOrCreate}}
        - {name: cni-state, hostPath: {path: /var/lib/cni, type: DirectoryOrCreate}}
        - {name: etc, hostPath: {path: /etc}}
        - {name: state, hostPath: {path: /var/lib/berth-agent, type: DirectoryOrCreate}}
        # The operator makes it. In an upgrade the agent need not wait for that: the node has its configuration.
        - {name: network, configMap: {name: berth-node, optional: true, items: [{key: conflist, path: 10-berth.conflist}]}}
        # The operator makes it.
        - {name: ca, configMap: {name: berth-ca}}
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3607}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: berth-operator
  namespace: berth
  labels:
    app.kubernetes.io/name: berth
    app.kubernetes.io/component: operator
    "berth.io/owned": "true"
  annotations:
    berth.io/max-cluster-version: "13"
    "berth.io/replicas": "3"
    "berth.io/storage": "berth 10Gi /var/lib/berth"
spec:
  # The operator sets its own replicas: a second pod without a node would block every rollout.
  # The old pod has to go first: there may be no free node for one more.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: berth
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: berth
        app.kubernetes.io/component: operator
      annotations:
        berth.io/max-cluster-version: "13"
    spec:
      serviceAccountName: berth-operator
      priorityClassName: "system-cluster-critical"
      # Pods wait for what it tells, so it must not wait for an address itself.
      hostNetwork: true
      dnsPolicy: Default
      enableServiceLinks: true
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists}
        - {key: node.kubernetes.io/network-unavailable, operator: Exists}
        - {key: node.cloudprovider.kubernetes.io/uninitialized, operator: Exists}
        - {key: node-role.kubernetes.io/control-plane, operator: Exists}
        - {key: CriticalAddonsOnly, operator: Exists}
        # Failovers wait for an operator, so it must not stay on a dead node for the usual five minutes.
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}
        - {key: berth.io/rollback-guard, operator: Exists, effect: NoSchedule}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: type
                operator: NotIn
                values:
                - virtual-kubelet
              - key: kubernetes.io/os
                operator: NotIn
                values:
                - windows
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: operator
                app.kubernetes.io/name: berth
            topologyKey: kubernetes.io/hostname
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: berth-operator
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berth-operator]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: BERTH_LEASE_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: BERTH_CLUSTER
              value: "default"
            - name: BERTH_ENDPOINTS
              value: "https://$(BERTH_0_SERVICE_HOST):7400,https://$(BERTH_1_SERVICE_HOST):7400,https://$(BERTH_2_SERVICE_HOST):7400"
            - name: BERTH_HOSTS_FILE
              value: /var/lib/berth-operator/hosts
            - name: BERTH_SERVERS
              value: app.kubernetes.io/name=berth,app.kubernetes.io/component=server
            - name: BERTH_PUBLISH_VERSION
              value: "true"
            - name: BERTH_AUTO_REBUILD
              value: "true"
            - name: BERTH_EVICT_EARLY_PODS
              value: "true"
            - name: BERTH_AUTHORITY_FOR
              value: "3"
            - name: BERTH_TLS_CA
              value: /var/lib/berth-operator/ca.pem
            - name: BERTH_TLS_CERT
              value: /var/lib/berth-operator/cert.pem
            - name: BERTH_TLS_KEY
              value: /var/lib/berth-operator/key.pem
            - name: BERTH_NETWORK
              value: berth-network
            - name: BERTH_SERVICES
              value: "true"
            - name: BERTH_SUBNETS
              value: /etc/berth/subnets.json
            - name: BERTH_VOLUMES
              value: /var/lib/berth
            - name: BERTH_OPERATOR_LISTEN
              value: 127.0.0.1:7403
            - name: BERTH_LOG_FORMAT
              value: json
          ports:
            - {name: metrics, containerPort: 7403}
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 7403, path: /healthz}
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"20m","memory":"64Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tls, mountPath: /var/lib/berth-operator}
            - {name: network, mountPath: /etc/berth, readOnly: true}
      volumes:
        - {name: tls, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: network, configMap: {name: berth-network}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: berth
  namespace: berth
  labels:
    app.kubernetes.io/name: berth
    app.kubernetes.io/component: server
    "berth.io/owned": "true"
  annotations:
    berth.io/max-cluster-version: "13"
    "berth.io/replicas": "3"
    "berth.io/storage": "berth 10Gi /var/lib/berth"
spec:
  serviceName: berth
  replicas: 3
  # A majority is needed before any of them is ready.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: berth
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: berth
        app.kubernetes.io/component: server
      annotations:
        berth.io/max-cluster-version: "13"
        "berth.io/config": "572372ce93a4ecb8"
    spec:
      serviceAccountName: berth
      priorityClassName: "system-cluster-critical"
      # Pods get their addresses from it.
      hostNetwork: true
      dnsPolicy: Default
      enableServiceLinks: true
      terminationGracePeriodSeconds: 30
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists}
        - {key: node.kubernetes.io/network-unavailable, operator: Exists}
        - {key: node.cloudprovider.kubernetes.io/uninitialized, operator: Exists}
        - {key: node-role.kubernetes.io/control-plane, operator: Exists}
        - {key: CriticalAddonsOnly, operator: Exists}
        # Its data are on its node: nothing is won by leaving it. A new pod avoids such a node, where it could never be deleted again.
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute}
        - {key: berth.io/rollback-guard, operator: Exists, effect: NoSchedule}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: node-role.kubernetes.io/control-plane
                operator: Exists
            weight: 50
          - preference:
              matchExpressions:
              - key: karpenter.sh/capacity-type
                operator: NotIn
                values:
                - spot
              - key: eks.amazonaws.com/capacityType
                operator: NotIn
                values:
                - SPOT
              - key: cloud.google.com/gke-spot
                operator: NotIn
                values:
                - "true"
              - key: cloud.google.com/gke-preemptible
                operator: NotIn
                values:
                - "true"
              - key: kubernetes.azure.com/scalesetpriority
                operator: NotIn
                values:
                - spot
              - key: node.alibabacloud.com/spot-strategy
                operator: NotIn
                values:
                - SpotAsPriceGo
                - SpotWithPriceLimit
            weight: 100
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: type
                operator: NotIn
                values:
                - virtual-kubelet
              - key: kubernetes.io/os
                operator: NotIn
                values:
                - windows
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: server
                app.kubernetes.io/name: berth
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: berth
              app.kubernetes.io/component: server
      securityContext:
        # The folder on the node is root's. It has none of root's capabilities.
        runAsUser: 0
        runAsGroup: 0
        seLinuxOptions: {"level":"s0","type":"spc_t"}
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: berthd
          image: "localhost/berth:0.10.0"
          imagePullPolicy: IfNotPresent
          command: [berthd]
          envFrom:
            - configMapRef: {name: berth-server}
            - configMapRef: {name: berth-cluster, optional: true}
          env:
            - name: BERTH_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: BERTH_DATA_DIR
              value: /var/lib/berth
            - name: BERTH_MEMBERS
              value: "name=berth-0,client=https://$(BERTH_0_SERVICE_HOST):7400,peer=https://$(BERTH_0_SERVICE_HOST):7401;name=berth-1,client=https://$(BERTH_1_SERVICE_HOST):7400,peer=https://$(BERTH_1_SERVICE_HOST):7401;name=berth-2,client=https://$(BERTH_2_SERVICE_HOST):7400,peer=https://$(BERTH_2_SERVICE_HOST):7401"
            # The operator chooses the server that creates the cluster. The others vote once there are three.
            - name: BERTH_BOOTSTRAP_FILE
              value: /etc/berth-bootstrap/state
            - name: BERTH_COPY_DIR
              value: /etc/berth-copy
            - name: BERTH_VOLUMES_DIR
              value: /var/lib/berth-volumes
            - name: BERTH_MIN_VOTERS
              value: "3"
            - name: BERTH_HOSTS_FILE
              value: /etc/berth-hosts/hosts
            - name: BERTH_LISTEN_CLIENT
              value: "[::]:7400"
            - name: BERTH_LISTEN_PEER
              value: "[::]:7401"
            - name: BERTH_TLS_CLIENT_CA
              value: /etc/berth/$(BERTH_NAME)/client-ca.pem
            - name: BERTH_TLS_CLIENT_CERT
              value: /etc/berth/$(BERTH_NAME)/client.pem
            - name: BERTH_TLS_CLIENT_KEY
              value: /etc/berth/$(BERTH_NAME)/client.key
            - name: BERTH_TLS_PEER_CA
              value: /etc/berth/$(BERTH_NAME)/peer-ca.pem
            - name: BERTH_TLS_PEER_CERT
              value: /etc/berth/$(BERTH_NAME)/peer.pem
            - name: BERTH_TLS_PEER_KEY
              value: /etc/berth/$(BERTH_NAME)/peer.key
            - name: BERTH_LOG_FORMAT
              value: json
            - {name: BERTH_BACKUP_TO, value: "/var/backups/berth"}
            - {name: BERTH_BACKUP_INTERVAL_S, value: "21600"}
            - {name: BERTH_BACKUP_KEEP, value: "8"}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: metrics, containerPort: 7402}
          # Ready: it reaches a leader and has its vote, so that another one may be evicted; or it is the second of two servers.
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 7402, path: "/readyz?settled"}
            periodSeconds: 3
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"100m","memory":"256Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/berth}
            - {name: berth-volumes, mountPath: /var/lib/berth-volumes}
            - {name: tls, mountPath: /etc/berth, readOnly: true}
            - {name: bootstrap, mountPath: /etc/berth-bootstrap, readOnly: true}
            - {name: berth-copy, mountPath: /etc/berth-copy, readOnly: true}
            - {name: hosts, mountPath: /etc/berth-hosts, readOnly: true}
            - {name: backups, mountPath: /var/backups/berth}
      volumes:
        # All volumes of the node, also those that Kubernetes has forgotten.
        - {name: berth-volumes, hostPath: {path: "/var/lib/berth", type: DirectoryOrCreate}}
        - name: bootstrap
          downwardAPI:
            items:
              - {path: state, fieldRef: {fieldPath: "metadata.annotations['berth.io/initial-cluster-state']"}}
        - {name: hosts, configMap: {name: berth-hosts, optional: true}}
        # The copy of the claims and settings, for a rebuild. The servers have no token to read it with.
        - name: berth-copy
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: berth-copy, optional: true}
              - secret: {name: berth-copy-a-0, optional: true, items: [{key: part, path: a-0}]}
              - secret: {name: berth-copy-a-1, optional: true, items: [{key: part, path: a-1}]}
              - secret: {name: berth-copy-a-2, optional: true, items: [{key: part, path: a-2}]}
              - secret: {name: berth-copy-a-3, optional: true, items: [{key: part, path: a-3}]}
              - secret: {name: berth-copy-a-4, optional: true, items: [{key: part, path: a-4}]}
              - secret: {name: berth-copy-a-5, optional: true, items: [{key: part, path: a-5}]}
              - secret: {name: berth-copy-a-6, optional: true, items: [{key: part, path: a-6}]}
              - secret: {name: berth-copy-a-7, optional: true, items: [{key: part, path: a-7}]}
              - secret: {name: berth-copy-b-0, optional: true, items: [{key: part, path: b-0}]}
              - secret: {name: berth-copy-b-1, optional: true, items: [{key: part, path: b-1}]}
              - secret: {name: berth-copy-b-2, optional: true, items: [{key: part, path: b-2}]}
              - secret: {name: berth-copy-b-3, optional: true, items: [{key: part, path: b-3}]}
              - secret: {name: berth-copy-b-4, optional: true, items: [{key: part, path: b-4}]}
              - secret: {name: berth-copy-b-5, optional: true, items: [{key: part, path: b-5}]}
              - secret: {name: berth-copy-b-6, optional: true, items: [{key: part, path: b-6}]}
              - secret: {name: berth-copy-b-7, optional: true, items: [{key: part, path: b-7}]}
              - secret: {name: berth-copy-c-0, optional: true, items: [{key: part, path: c-0}]}
              - secret: {name: berth-copy-c-1, optional: true, items: [{key: part, path: c-1}]}
              - secret: {name: berth-copy-c-2, optional: true, items: [{key: part, path: c-2}]}
              - secret: {name: berth-copy-c-3, optional: true, items: [{key: part, path: c-3}]}
              - secret: {name: berth-copy-c-4, optional: true, items: [{key: part, path: c-4}]}
              - secret: {name: berth-copy-c-5, optional: true, items: [{key: part, path: c-5}]}
              - secret: {name: berth-copy-c-6, optional: true, items: [{key: part, path: c-6}]}
              - secret: {name: berth-copy-c-7, optional: true, items: [{key: part, path: c-7}]}
        # The operator makes them; the pods wait until they are there.
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: berth-member-0
                  items:
                    - {key: client-ca.pem, path: berth-0/client-ca.pem}
                    - {key: client.pem, path: berth-0/client.pem}
                    - {key: client.key, path: berth-0/client.key}
                    - {key: peer-ca.pem, path: berth-0/peer-ca.pem}
                    - {key: peer.pem, path: berth-0/peer.pem}
                    - {key: peer.key, path: berth-0/peer.key}
              - secret:
                  name: berth-member-1
                  items:
                    - {key: client-ca.pem, path: berth-1/client-ca.pem}
                    - {key: client.pem, path: berth-1/client.pem}
                    - {key: client.key, path: berth-1/client.key}
                    - {key: peer-ca.pem, path: berth-1/peer-ca.pem}
                    - {key: peer.pem, path: berth-1/peer.pem}
                    - {key: peer.key, path: berth-1/peer.key}
              - secret:
                  name: berth-member-2
                  items:
                    - {key: client-ca.pem, path: berth-2/client-ca.pem}
                    - {key: client.pem, path: berth-2/client.pem}
                    - {key: client.key, path: berth-2/client.key}
                    - {key: peer-ca.pem, path: berth-2/peer-ca.pem}
                    - {key: peer.pem, path: berth-2/peer.pem}
                    - {key: peer.key, path: berth-2/peer.key}
        - {name: backups, hostPath: {path: "/var/lib/berth-backups", type: DirectoryOrCreate}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: berth
        resources:
          requests:
            storage: "10Gi"
---
# Refuses a number of replicas that would stop a member, also where Helm cannot look into the cluster. Tools apply the other objects after
# a refusal, so it covers each workload. Scaling to zero, as a restore does, stays allowed.
# Both objects outlive the release, as the members do.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-members.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "berth"}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [statefulsets, statefulsets/scale, daemonsets, deployments]
        resourceNames: [berth, berth-agent, berth-operator]
  variables:
    - name: isCurrent
      expression: >-
        [string(dyn(params).metadata.creationTimestamp), params.metadata.?annotations[?'berth.io/servers-created'].orValue('')].exists(time,
          time >= string((oldObject != null ? dyn(oldObject) : dyn(namespaceObject)).metadata.creationTimestamp))
    - name: needed
      expression: int(params.data.minReplicas)
    - name: value
      expression: object.metadata.?annotations[?'berth.io/replicas'].orValue('')
    - name: isValueTooLow
      expression: >-
        variables.value != '' && int(variables.value) < variables.needed &&
        (oldObject == null || oldObject.metadata.?annotations[?'berth.io/replicas'].orValue('') != variables.value)
    - name: size
      expression: "request.resource.resource == 'statefulsets' && oldObject != null ? dyn(object).spec.?replicas.orValue(0) : 0"
    - name: isSizeTooLow
      expression: variables.size > 0 && variables.size < variables.needed && variables.size < dyn(oldObject).spec.?replicas.orValue(0)
  validations:
    - expression: "!variables.isCurrent || !variables.isValueTooLow && !variables.isSizeTooLow"
      message: "this number of replicas would stop a server that is a member of the Berth cluster. Keep replicas=3, which works on any number of nodes. To go to one server: (1) see `kubectl berth member list`; berth-0 must run, and if it is a learner, run `kubectl berth member promote berth-0`; (2) run `kubectl berth member remove NAME-OR-ID` for each other member, silent ones first; (3) ten seconds later, set replicas=1; (4) run `kubectl --namespace berth delete --ignore-not-found persistentvolumeclaim data-berth-1 data-berth-2`. If all servers' data are gone, delete the ConfigMap berth-members instead"
---
# The operator's right to patch pods/status would also cover a pod's phase, conditions and labels. This leaves only the removal of its addresses.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-pod-status.berth
  labels: {berth.io/owned: "true"}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods/status]}
  matchConditions:
    - name: by-the-operator
      expression: request.userInfo.username == 'system:serviceaccount:berth:berth-operator'
  validations:
    - expression: >-
        !has(object.status.podIP) && !has(object.status.podIPs) &&
        ['metadata', 'status'].all(part, [dyn(object)[part], dyn(oldObject)[part]].all(fields, fields.all(key,
        key in ['podIP', 'podIPs', 'managedFields'] ||
        key in dyn(object)[part] && key in dyn(oldObject)[part] && dyn(object)[part][key] == dyn(oldObject)[part][key])))
      message: berth-operator may only remove podIP and podIPs from a pod's status; use another account for other changes
---
# Nodes report their disks to the operator in events, and such a report can stop the servers. So a node may speak only for itself.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-reports.berth
  labels: {berth.io/owned: "true"}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "berth"}
    objectSelector:
      matchExpressions:
        - {key: berth.io/disk-survey, operator: Exists}
    resourceRules:
      - {apiGroups: [events.k8s.io], apiVersions: [v1], operations: [CREATE], resources: [events]}
  matchConditions:
    - name: by-a-pod
      expression: "has(request.userInfo.extra) && 'authentication.kubernetes.io/node-name' in request.userInfo.extra"
  validations:
    - expression: >-
        ['berth.io/disk-survey', 'berth.io/disk-report'].all(key, !object.metadata.?annotations[?key].hasValue() ||
        object.metadata.annotations[key].startsWith('{"' + request.userInfo.extra['authentication.kubernetes.io/node-name'][0] + '":'))
      message: a pod may report only the disk of its own node; set BERTH_NODE to the name of the pod's Node
---
# A StatefulSet ignores disruption budgets, and restarts one server while another is down. This makes it wait.
# It also leaves a rollout to the operator if that changes the servers' nodes, because a new pod may be unable to return to its data.
# Both objects outlive the release: once the last binding is deleted, an API server stops watching the parameters until it restarts.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-rollout.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "berth"}
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: berth
        app.kubernetes.io/component: server
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username in ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
  variables:
    - name: isRollout
      expression: >-
        !has(params.metadata.deletionTimestamp) &&
        oldObject.metadata.ownerReferences.exists(owner, owner.uid == params.metadata.uid) &&
        int(oldObject.metadata.name.split('-')[1]) < params.spec.replicas
    - name: isReady
      expression: oldObject.status.?conditions.orValue([]).exists(condition, condition.type == 'Ready' && condition.status == 'True')
    - name: isVoteAtRisk
      expression: variables.isReady && params.spec.replicas > 1 && oldObject.metadata.?labels[?'berth.io/no-redundancy'].orValue('') != 'true'
    - name: keepsItsNodes
      expression: >-
        oldObject.spec.?nodeSelector.orValue({}) == params.spec.template.spec.?nodeSelector.orValue({}) &&
        oldObject.spec.?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution ==
        params.spec.template.spec.?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution &&
        oldObject.spec.?tolerations.orValue([]).all(own, own.?key.orValue('').matches('^(node[.]kubernetes|berth)[.]io/') ||
        params.spec.template.spec.?tolerations.orValue([]).exists(other, other == own))
  validations:
    - expression: "!variables.isRollout || !has(oldObject.spec.nodeName) || variables.keepsItsNodes"
      message: the new template changes which nodes may run Berth's servers, so Berth's operator replaces this pod once its data are safe. If that takes long, see `kubectl berth check`
    - expression: "!variables.isRollout || !variables.isVoteAtRisk || params.status.?readyReplicas.orValue(0) >= params.spec.replicas"
      message: another Berth server is not ready, and restarting this one would cost the majority. The rollout continues when that server is ready; see its pod's events and log
---
# Refuses other values for the servers' volumes where Helm cannot look into the cluster, and in a rollback. Tools apply the other objects
# after Kubernetes has refused the StatefulSet, so the policy covers each workload.
# Both objects outlive the release, for the same reason as those in rollout.yaml.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-storage.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "berth"}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, daemonsets, deployments]
        resourceNames: [berth, berth-agent, berth-operator]
  variables:
    - name: isCurrent
      expression: >-
        [string(dyn(params).metadata.creationTimestamp), params.metadata.?annotations[?'berth.io/servers-created'].orValue('')].exists(time,
          time >= string((oldObject != null ? dyn(oldObject) : dyn(namespaceObject)).metadata.creationTimestamp))
    - name: value
      expression: object.metadata.?annotations[?'berth.io/storage'].orValue('')
    - name: isChanged
      expression: >-
        variables.isCurrent && !has(params.metadata.deletionTimestamp) &&
        !(variables.value in ['', oldObject.metadata.?annotations[?'berth.io/storage'].orValue('')])
    # The class, the size and the folder.
    - name: wanted
      expression: variables.value.split(' ', 3)
    - name: claim
      expression: params.spec.volumeClaimTemplates[0].spec
  validations:
    - expression: >-
        !variables.isChanged || variables.wanted[0] == variables.claim.storageClassName &&
        params.spec.template.spec.volumes.all(volume, volume.name != 'berth-volumes' || volume.hostPath.path == variables.wanted[2])
      message: "an upgrade cannot change server.storageClass or server.hostPath. Set it back, or move the data by a backup, during which static pods cannot start: (1) with the old value, set backup.s3 or backup.claim, and wait until `kubectl berth restore --plan` lists a backup there; (2) run `kubectl --namespace berth delete statefulset berth` and `kubectl --namespace berth delete --ignore-not-found persistentvolumeclaim data-berth-0 data-berth-1 data-berth-2`; (3) repeat this upgrade; (4) run `kubectl berth restore`. If Berth has never worked here, skip steps 1 and 4"
    - expression: "!variables.isChanged || quantity(variables.wanted[1]).compareTo(quantity(dyn(variables.claim).resources.requests.storage)) == 0"
      message: "an upgrade cannot change server.size. Set it back, or take these steps, which keep the data: (1) only to grow the volumes of a server.storageClass that allows expansion, run `kubectl --namespace berth get persistentvolumeclaims --selector app.kubernetes.io/name=berth,app.kubernetes.io/component=server --output name | xargs kubectl --namespace berth patch --patch '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"SIZE\"}}}}'`; (2) run `kubectl --namespace berth delete statefulset berth --cascade=orphan`, which leaves the servers running; (3) repeat this upgrade. Without server.storageClass, the size limits nothing"
---
# Refuses a rollback to a release that cannot read the servers' data. The operator writes their cluster version to the ConfigMap
# berth-version. Tools apply the other objects after a refusal, so the policy also covers those that the running release depends on.
# The policy and its binding outlive the release, because reverting to a manifest without them must not prune them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-version.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "berth"}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets], resourceNames: [berth]}
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [daemonsets], resourceNames: [berth-agent]}
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [deployments], resourceNames: [berth-operator]}
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [configmaps], resourceNames: [berth-network, berth-server, berth-version]}
      - apiGroups: [rbac.authorization.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [roles, clusterroles]
        resourceNames: [berth-agent, berth-operator]
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [customresourcedefinitions]
        resourceNames: ["bgppeers.berth.io","ipclaims.berth.io","ipclaimtemplates.berth.io","ipquotas.berth.io","nodepools.berth.io","podnetworkings.berth.io","vswitches.berth.io"]
  matchConditions:
    # Cluster roles and definitions have no namespace, and a Berth in another namespace may have taken them over.
    - name: of-this-release
      expression: object.metadata.?annotations[?'meta.helm.sh/release-namespace'].orValue('berth') == 'berth'
  # Each list has two items: one for the new object, and one for the object that it replaces.
  variables:
    - name: isCurrent
      expression: >-
        [string(dyn(params).metadata.creationTimestamp), params.metadata.?annotations[?'berth.io/servers-created'].orValue('')].exists(time,
          time >= string((oldObject != null ? dyn(oldObject) : dyn(namespaceObject)).metadata.creationTimestamp))
    - name: needed
      expression: int(params.data.clusterVersion)
    - name: isAllowed
      expression: params.metadata.?annotations[?'berth.io/allow-rollback'].orValue('').trim().lowerAscii() == 'true'
    - name: isWorkload
      expression: request.resource.group == 'apps'
    - name: objects
      expression: "[dyn(object), dyn(oldObject)]"
    # The highest cluster version that the object's chart states. Charts before 0.9.0 state none, which gives 0.
    - name: stated
      expression: >-
        variables.objects.map(o,
          int((variables.isWorkload ? o.spec.template : o).metadata.?annotations[?'berth.io/max-cluster-version'].orValue('0')))
    - name: isChartTooOld
      expression: variables.stated[0] < variables.needed && variables.stated[0] < variables.stated[1]
    # The release in the image's tag, such as 0.8 for v0.8.1-quick. It is empty for other tags.
    - name: releases
      expression: >-
        variables.objects.map(o, variables.isWorkload
          ? o.spec.template.spec.containers[0].image.find(':v?[0-9]+[.][0-9]+[.][0-9]+[^/]*$').find('[0-9]+[.][0-9]+')
          : '')
    # An image of an unknown release is assumed to support every cluster version.
    - name: byImage
      expression: >-
        variables.releases.map(release, {"0.1":4,"0.10":13,"0.2":5,"0.3":6,"0.4":7,"0.5":8,"0.6":9,"0.7":10,"0.8":11,"0.9":12}[?release].orValue(1000))
    - name: isImageTooOld
      expression: >-
        variables.byImage[0] < variables.needed &&
        variables.releases[0] != variables.releases[1] && variables.byImage[0] <= variables.byImage[1]
  validations:
    # The operator expects this refusal of a dry run. It shows that the API server has the current ConfigMap.
    - expression: >-
        !object.metadata.?annotations[?'berth.io/guard-probe'].hasValue() ||
        params.metadata.resourceVersion != oldObject.metadata.resourceVersion
      message: the annotation berth.io/guard-probe is reserved for the operator's test of this policy; remove it
    - expression: variables.isAllowed || !variables.isCurrent || !(variables.isChartTooOld || variables.isImageTooOld)
      messageExpression: >-
        'this release of Berth cannot read the data, which have cluster version ' + string(variables.needed) + (
          request.resource.resource != 'statefulsets' ? '. Keep the newer release; see "Go back" in docs/operate/upgrades.md' :
          '. The servers keep running. Other objects may have changed, so apply the newer release again: with Helm, run ' +
          '`helm rollback berth REVISION --namespace berth` with the last revision in `helm history` that did not fail ' +
          '(Helm 3 may need this twice). ' +
          'The only way back is to restore a backup from before the upgrade, which loses all later changes. For that, run ' +
          '`kubectl --namespace berth annotate configmap berth-version berth.io/allow-rollback=true`, ' +
          'and follow "Go back by a backup" in docs/operate/upgrades.md')
---
# The operator replaces a released volume to give its folder to another claim. Its role cannot name such volumes, so this does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-volumes.berth
  labels: {berth.io/owned: "true"}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [persistentvolumes]}
  matchConditions:
    - name: by-the-operator
      expression: request.userInfo.username == 'system:serviceaccount:berth:berth-operator'
  validations:
    - expression: oldObject.spec.?storageClassName.orValue('') == 'berth' && oldObject.status.phase == 'Released'
      message: berth-operator may only delete released volumes of the class berth; use another account for other volumes
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-members.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: berth-members.berth
  paramRef: {name: berth-members, namespace: berth, parameterNotFoundAction: Allow}
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-pod-status.berth
  labels: {berth.io/owned: "true"}
spec:
  policyName: berth-pod-status.berth
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-reports.berth
  labels: {berth.io/owned: "true"}
spec:
  policyName: berth-reports.berth
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-rollout.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: berth-rollout.berth
  paramRef: {name: berth, namespace: berth, parameterNotFoundAction: Allow}
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-storage.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: berth-storage.berth
  paramRef: {name: berth, namespace: berth, parameterNotFoundAction: Allow}
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-version.berth
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  policyName: berth-version.berth
  paramRef: {name: berth-version, namespace: berth, parameterNotFoundAction: Allow}
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-volumes.berth
  labels: {berth.io/owned: "true"}
spec:
  policyName: berth-volumes.berth
  validationActions: [Deny]
