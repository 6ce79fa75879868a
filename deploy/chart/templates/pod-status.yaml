{{- $name := printf "%s-pod-status.%s" .Release.Name .Release.Namespace }}
# The operator's right to patch pods/status would also cover a pod's phase, conditions and labels. This leaves only the removal of its addresses.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods/status]}
  matchConditions:
    - name: by-the-operator
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:berth-operator'
  validations:
    - expression: >-
        !has(object.status.podIP) && !has(object.status.podIPs) &&
        ['metadata', 'status'].all(part, [dyn(object)[part], dyn(oldObject)[part]].all(fields, fields.all(key,
        key in ['podIP', 'podIPs', 'managedFields'] ||
        key in dyn(object)[part] && key in dyn(oldObject)[part] && dyn(object)[part][key] == dyn(oldObject)[part][key])))
      message: berth-operator may only remove podIP and podIPs from a pod's status; use another account for other changes
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
