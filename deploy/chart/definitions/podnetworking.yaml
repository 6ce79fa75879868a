names: {kind: PodNetworking, plural: podnetworkings, singular: podnetworking, shortNames: [pnw]}
scope: Cluster
description: A rule for where the selected pods get their addresses, and whether those are static. Running pods keep their addresses.
columns:
  - {name: Priority, type: integer, jsonPath: .spec.priority}
  - {name: Type, type: string, jsonPath: .spec.allocationType.type}
  - {name: Pods, type: integer, jsonPath: .status.pods}
  - {name: Outside, type: integer, jsonPath: .status.podsOutside}
spec:
  properties:
    priority: {type: integer, format: int32, default: 0, description: "If several rules match a pod, the highest priority wins. Ties go to the name that sorts first."}
    selector:
      type: object
      description: The pods that this rule applies to. If podSelector and namespaceSelector are both set, both must match. If nothing is set, no pod matches.
      x-kubernetes-validations:
        - rule: "!self.?matchAll.orValue(false) || !(has(self.podSelector) || has(self.namespaceSelector))"
          message: matchAll selects every pod; remove it or the selectors
      properties:
        matchAll: {type: boolean, description: Selects every pod in every namespace.}
        podSelector: &selector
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
        namespaceSelector: *selector
    allocationType:
      type: object
      default: {type: Elastic}
      x-kubernetes-validations:
        - {rule: self.type != 'Fixed' || has(self.releaseStrategy), message: type Fixed requires a releaseStrategy}
        - {rule: "self.type != 'Fixed' || self.?releaseStrategy.orValue('') != 'TTL' || has(self.releaseAfter)", message: "releaseStrategy TTL requires releaseAfter, such as 10m"}
      properties:
        type:
          type: string
          enum: [Elastic, Fixed, ElasticOnly]
          default: Elastic
          description: Elastic assigns dynamic addresses. With Fixed, standalone and StatefulSet pods keep their addresses. ElasticOnly rejects pods that request a static address.
        releaseStrategy: {type: string, enum: [Never, TTL, Delete, ScaleDown], description: When a fixed address is released.}
        releaseAfter: {type: string, description: "With releaseStrategy TTL, how long an unused fixed address is kept. At least 5m."}
    eniOptions:
      type: object
      properties:
        eniType: {type: string, enum: [Default, ENI, Trunk], description: "Where the pods get their addresses. Default uses what their node has, ENI gives each pod its own ENI (only on exclusive nodes), and Trunk gives each a member ENI of its node's trunk."}
    vSwitchOptions: {type: array, maxItems: 64, items: {type: string, minLength: 1}, description: "The vSwitches (subnets) that the pods' addresses come from, by name or cloudID. On a cloud, one that no pool lists is closed to other pods."}
    vSwitchSelectOptions:
      type: object
      properties:
        vSwitchSelectionPolicy: {type: string, enum: [ordered, random, most], description: "How to choose among the vSwitches: in the listed order, at random, or the one with the most free addresses."}
    securityGroupIDs: {type: array, maxItems: 10, items: {type: string}, description: "Security groups of the pods' ENIs, on nodes of any mode. Defaults to those of the node's pool. They do not judge traffic between pods on shared ENIs of one node."}
status:
  pods: {type: integer, description: Number of pods that this rule applies to.}
  podsOutside: {type: integer, description: "Number of those pods that run outside its vSwitches or security groups. Each has an event with the remedy."}
