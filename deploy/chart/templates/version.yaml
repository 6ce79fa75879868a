{{- define "berth.versionPolicyMetadata" -}}
name: {{ .Release.Name }}-version.{{ .Release.Namespace }}
labels: {berth.io/owned: "true"}
annotations:
  helm.sh/resource-policy: keep
  argocd.argoproj.io/sync-options: Prune=false
  argocd.argoproj.io/compare-options: IgnoreExtraneous
  kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}
{{- include "berth.checkUpgrade" . }}
{{- $api := "admissionregistration.k8s.io/v1" }}
{{- $namespace := .Release.Namespace }}
{{- $definitions := list }}
{{- range $path, $_ := .Files.Glob "definitions/*.yaml" }}
  {{- $definitions = append $definitions (printf "%s.berth.io" ($.Files.Get $path | fromYaml).names.plural) }}
{{- end }}
# Refuses a rollback to a release that cannot read the servers' data. The operator writes their cluster version to the ConfigMap
# berth-version. Tools apply the other objects after a refusal, so the policy also covers those that the running release depends on.
# The policy and its binding outlive the release, because reverting to a manifest without them must not prune them.
apiVersion: {{ $api }}
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "berth.versionPolicyMetadata" . | nindent 2 }}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote $namespace }}}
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
        resourceNames: {{ toJson $definitions }}
  matchConditions:
    # Cluster roles and definitions have no namespace, and a Berth in another namespace may have taken them over.
    - name: of-this-release
      expression: object.metadata.?annotations[?'meta.helm.sh/release-namespace'].orValue('{{ $namespace }}') == '{{ $namespace }}'
  # Each list has two items: one for the new object, and one for the object that it replaces.
  variables:
    - name: isCurrent
      expression: >-
        {{- include "berth.isParameterCurrent" . | nindent 8 }}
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
        variables.releases.map(release, {{ include "berth.clusterVersions" . }}[?release].orValue(1000))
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
          '`helm rollback {{ .Release.Name }} REVISION --namespace {{ $namespace }}` with the last revision in `helm history` that did not fail ' +
          '(Helm 3 may need this twice). ' +
          'The only way back is to restore a backup from before the upgrade, which loses all later changes. For that, run ' +
          '`kubectl --namespace {{ $namespace }} annotate configmap berth-version berth.io/allow-rollback=true`, ' +
          'and follow "Go back by a backup" in docs/operate/upgrades.md')
---
apiVersion: {{ $api }}
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "berth.versionPolicyMetadata" . | nindent 2 }}
spec:
  policyName: {{ .Release.Name }}-version.{{ $namespace }}
  paramRef: {name: berth-version, namespace: {{ $namespace }}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
