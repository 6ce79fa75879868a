# Deleting a manifest runs no hooks, and takes the operator's rights away at once. So the operator keeps a spare account, with which it
# removes its finalizers and restores the servers' Services. It also records the installation for `kubectl berth uninstall`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-removal
  labels: {berth.io/owned: "true"}
rules:
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings], resourceNames: [berth-finalizers], verbs: [create, patch, delete]}
  - {apiGroups: [""], resources: [services], resourceNames: [berth-0, berth-1, berth-2], verbs: [create, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-installation], verbs: [create, patch]}
  # An interrupted `kubectl berth uninstall --purge` leaves this.
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-purge], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-removal
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-removal}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-removal
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
rules:
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [berth-finalizers], verbs: [create, patch, delete]}
  - {apiGroups: [""], resources: [serviceaccounts/token], resourceNames: [berth-finalizers], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-removal
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-removal}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: {{ .Release.Namespace }}}
