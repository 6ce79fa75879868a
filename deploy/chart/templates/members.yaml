{{- $api := "admissionregistration.k8s.io/v1" }}
{{- $namespace := .Release.Namespace }}
{{- $name := printf "%s-members.%s" .Release.Name $namespace }}
{{- $refusal := printf "this number of replicas would stop a server that is a member of the Berth cluster. %s" (include "berth.shrinkSteps" .) }}
{{- $needed := lookup "v1" "ConfigMap" $namespace "berth-members" | dig "data" "minReplicas" 0 }}
{{- if lt (int .Values.replicas) (int $needed) }}
  {{- fail $refusal }}
{{- end }}
# Refuses a number of replicas that would stop a member, also where Helm cannot look into the cluster. Tools apply the other objects after
# a refusal, so it covers each workload. Scaling to zero, as a restore does, stays allowed.
# Both objects outlive the release, as the members do.
apiVersion: {{ $api }}
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote $namespace }}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [statefulsets, statefulsets/scale, daemonsets, deployments]
        resourceNames: [berth, berth-agent, berth-operator]
  variables:
    - name: isCurrent
      expression: >-
        {{- include "berth.isParameterCurrent" . | nindent 8 }}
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
      message: {{ quote $refusal }}
---
apiVersion: {{ $api }}
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $name }}
  paramRef: {name: berth-members, namespace: {{ $namespace }}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
