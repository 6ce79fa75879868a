{{- if not .Values.server.storageClass }}
{{- $name := printf "%s-volumes.%s" .Release.Name .Release.Namespace }}
# The operator replaces a released volume to give its folder to another claim. Its role cannot name such volumes, so this does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [persistentvolumes]}
  matchConditions:
    - name: by-the-operator
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:berth-operator'
  validations:
    - expression: oldObject.spec.?storageClassName.orValue('') == 'berth' && oldObject.status.phase == 'Released'
      message: berth-operator may only delete released volumes of the class berth; use another account for other volumes
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
