{{- if ne (toString .Values.server.rolloutGuard) "false" }}
{{- $api := "admissionregistration.k8s.io/v1" }}
{{- $name := printf "%s-rollout.%s" .Release.Name .Release.Namespace }}
{{- /* Helm applies the StatefulSet before the policy, so the policy is too late for the upgrade that adds it. */}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace "berth" | dig "status" "readyReplicas" 0 | int }}
{{- if and (gt (int .Values.replicas) 1) (eq $ready 2) (not (lookup $api "ValidatingAdmissionPolicyBinding" "" $name)) }}
  {{- fail (printf "only two of Berth's three servers are ready, and this upgrade would restart one of them. Bring the third back first (kubectl --namespace %s get pods). To accept a short outage instead, set server.rolloutGuard=false for this upgrade, and true afterwards" .Release.Namespace) }}
{{- end }}
# A StatefulSet ignores disruption budgets, and restarts one server while another is down. This makes it wait.
# It also leaves a rollout to the operator if that changes the servers' nodes, because a new pod may be unable to return to its data.
# Both objects outlive the release: once the last binding is deleted, an API server stops watching the parameters until it restarts.
apiVersion: {{ $api }}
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
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector:
      matchLabels:
        {{- include "berth.labels" "server" | nindent 8 }}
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
apiVersion: {{ $api }}
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $name }}
  paramRef: {name: berth, namespace: {{ .Release.Namespace }}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
{{- end }}
