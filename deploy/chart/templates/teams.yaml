{{- /* Without a cluster to look at, as under Argo CD, an upgrade cannot be told from a new install. */}}
{{- $isHelm := not (empty (lookup "v1" "Namespace" "" "kube-system")) }}
{{- $isNew := and $isHelm .Release.IsInstall (not (lookup "v1" "ConfigMap" .Release.Namespace "berth-cluster")) }}
{{- $mayEdit := or $isNew (lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "berth-edit") }}
{{- $mayView := true }}
{{- if kindIs "bool" .Values.teamRoles }}
  {{- $mayEdit = .Values.teamRoles }}
  {{- $mayView = .Values.teamRoles }}
{{- end }}
{{- if $mayView }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-view
  labels:
    berth.io/owned: "true"
    {{- include "berth.labels" "teams" | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [berth.io]
    resources: [ipclaims, ipclaimtemplates, ipquotas]
    verbs: [get, list, watch]
{{- end }}
{{- if $mayEdit }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-edit
  labels:
    berth.io/owned: "true"
    {{- include "berth.labels" "teams" | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [berth.io]
    resources: [ipclaims, ipclaimtemplates]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}
