{{- $name := printf "%s-reports.%s" .Release.Name .Release.Namespace }}
# Nodes report their disks to the operator in events, and such a report can stop the servers. So a node may speak only for itself.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
