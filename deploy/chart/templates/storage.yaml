{{- include "berth.checkStorage" . }}
{{- $namespace := .Release.Namespace }}
{{- $name := printf "%s-storage.%s" .Release.Name $namespace }}
# Refuses other values for the servers' volumes where Helm cannot look into the cluster, and in a rollback. Tools apply the other objects
# after Kubernetes has refused the StatefulSet, so the policy covers each workload.
# Both objects outlive the release, for the same reason as those in rollout.yaml.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote $namespace }}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, daemonsets, deployments]
        resourceNames: [berth, berth-agent, berth-operator]
  variables:
    - name: isCurrent
      expression: >-
        {{- include "berth.isParameterCurrent" . | nindent 8 }}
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
      message: {{ printf "an upgrade cannot change server.storageClass or server.hostPath. %s" (include "berth.moveSteps" $namespace) | quote }}
    - expression: "!variables.isChanged || quantity(variables.wanted[1]).compareTo(quantity(dyn(variables.claim).resources.requests.storage)) == 0"
      message: {{ printf "an upgrade cannot change server.size. %s" (include "berth.resizeSteps" (list $namespace "SIZE")) | quote }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $name }}
  paramRef: {name: berth, namespace: {{ $namespace }}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
