names: {kind: IPClaimTemplate, plural: ipclaimtemplates, singular: ipclaimtemplate, shortNames: [ipct]}
scope: Namespaced
description: A set of static addresses, called slots, for the pods of one workload. A pod gets the slot that its name last had, else that of its ordinal in a StatefulSet, else a free one.
columns:
  - {name: Workload, type: string, jsonPath: .spec.workload.name}
  - {name: Slots, type: integer, jsonPath: .spec.slots}
  - {name: Used, type: integer, jsonPath: .status.used}
spec:
  required: [vSwitch, slots]
  x-kubernetes-validations:
    - {rule: self.vSwitch == oldSelf.vSwitch, message: vSwitch cannot change; create another template}
    - {rule: has(self.workload) || has(self.podSelector), message: "set workload, podSelector or both"}
    - {rule: (self.releaseStrategy == 'TTL') == has(self.releaseAfter), message: releaseAfter is required with releaseStrategy TTL and not allowed without it}
  properties:
    workload:
      type: object
      required: [name]
      properties:
        kind: {type: string, maxLength: 63, pattern: "^[A-Za-z][A-Za-z0-9.-]*$", default: Deployment, description: "The kind of the pods' owner, or CronJob or Rollout, in any spelling that kubectl takes."}
        name: {type: string, maxLength: 253, description: The workload's name. Kind and name can change only while no pod has a slot.}
    podSelector:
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
    vSwitch: {type: string, maxLength: 63, description: Name of the vSwitch (subnet) that the addresses come from.}
    slots: {type: integer, minimum: 1, maximum: 256, description: "Number of static addresses. A rolling update needs more slots than the workload has replicas."}
    overflow: {type: string, enum: [Wait, Dynamic], default: Wait, description: "Whether a new pod waits or gets a dynamic address when all slots are in use."}
    releaseStrategy: {type: string, enum: [Never, TTL, ScaleDown], default: Never, description: When the address of an unused slot is released.}
    releaseAfter: {type: string, description: "With releaseStrategy TTL, how long an unused slot keeps its address. At least 5m."}
    addresses: {type: array, items: {type: string}, description: "Addresses and ranges that all slots stay within. Defaults to any free address."}
    securityGroupIDs: {type: array, maxItems: 10, items: {type: string}, description: Security groups of the ENIs that carry the addresses.}
status:
  used: {type: integer, description: Number of slots that pods use.}
  addresses: {type: array, items: {type: string}, description: The slots' addresses.}
