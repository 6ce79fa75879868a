{{- define "berth.uninstall" -}}
name: berth-uninstall
labels: {berth.io/owned: "true"}
annotations:
  helm.sh/hook: post-delete
  helm.sh/hook-weight: {{ quote . }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- /* Argo CD runs hooks too. It has no lookup, but passes the cluster's kinds. A plain `helm template` has neither, and kubectl would run the hooks at once. */}}
{{- $isHelm := not (empty (lookup "v1" "Namespace" "" "kube-system")) }}
{{- if or $isHelm (.Capabilities.APIVersions.Has "batch/v1/Job") }}
{{- /* The Job needs a node's network, which Pod Security may forbid in the release's namespace by then. But pull secrets work only there. */}}
{{- $namespace := empty .Values.imagePullSecrets | ternary "kube-system" .Release.Namespace }}
# After helm uninstall no operator removes finalizers, and they would block their namespaces. This Job removes them all.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "berth.uninstall" 0 | nindent 2 }}
  namespace: {{ $namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "berth.uninstall" 0 | nindent 2 }}
rules:
  - apiGroups: [berth.io]
    resources: [vswitches, ipclaims, ipclaimtemplates, ipquotas, nodepools, podnetworkings, bgppeers]
    verbs: [list, patch]
  {{- if include "berth.hasCloud" . }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-cluster]
    verbs: [get]
  {{- end }}
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [berth-agent, berth-cleanup]
    verbs: [get]
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "berth.uninstall" 0 | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-uninstall}
subjects:
  - {kind: ServiceAccount, name: berth-uninstall, namespace: {{ $namespace }}}
{{ include "berth.cleanup" (list . $namespace $isHelm) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "berth.uninstall" 1 | nindent 2 }}
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
  namespace: {{ $namespace }}
spec:
  template:
    metadata:
      {{- include "berth.metadata" (list "uninstall" .Values.operator.podLabels .Values.operator.podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: berth-uninstall
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      restartPolicy: OnFailure
      hostNetwork: true
      dnsPolicy: Default
      {{- with .Values.operator.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      affinity:
        {{- include "berth.affinity" dict | nindent 8 }}
      tolerations:
        {{- include "berth.tolerations" . | nindent 8 }}
        {{- include "berth.items" .Values.operator.tolerations | trim | nindent 8 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      {{- if not $isHelm }}
      initContainers:
        {{- include "berth.uninstallGuard" . | nindent 8 }}
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
      {{- end }}
      containers:
        {{- $commands := dict "remove-finalizers" "remove-finalizers" }}
        {{- $_ := set $commands "wait-for-nodes" (ternary "wait, clean-up, --until-deleted" "wait, clean-up" $isHelm) }}
        {{- if include "berth.hasCloud" . }}
        {{- $_ := set $commands "warn-of-enis" (printf "warn-of-enis, %q" .Release.Namespace) }}
        {{- end }}
        {{- range $name, $command := $commands }}
        - name: {{ $name }}
          {{- include "berth.image" $ | nindent 10 }}
          command: [berth-operator, {{ $command }}]
          {{- include "berth.smallResources" (list $ $namespace) | nindent 10 }}
          {{- with include "berth.apiServerEnv" $ }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "berth.confined" $ | nindent 12 }}
        {{- end }}
{{- end }}
