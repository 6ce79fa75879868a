{{- $subjects := list }}
{{- range concat ((.Values.clients).shims | default list) ((.Values.clients).observers | default list) | uniq }}
  {{- if not (regexMatch "^[a-z0-9-]+/[a-z0-9.-]+$" (trim .)) }}
    {{- fail (printf "clients: %q is not a ServiceAccount; write NAMESPACE/NAME in lower case, such as kube-system/my-shim" .) }}
  {{- end }}
  {{- $parts := splitList "/" (trim .) }}
  {{- $subjects = append $subjects (dict "kind" "ServiceAccount" "namespace" (first $parts) "name" (last $parts)) }}
{{- end }}
{{- if $subjects }}
# Shims and read-only clients may ask for certificates. The operator decides which one each gets.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-client
  labels: {berth.io/owned: "true"}
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create, get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-client
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-client}
subjects: {{ toJson $subjects }}
---
# A pod cannot mount the ConfigMaps of another namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-client
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-ca, berth-hosts]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-client
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-client}
subjects: {{ toJson $subjects }}
{{- end }}
