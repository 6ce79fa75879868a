{{- $enabled := toString (.Values.scheduling).enabled }}
{{- if include "berth.canSchedule" . }}
# The operator tells the scheduler what each node can serve. After scheduling.enabled=false it still has to clean the Nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-scheduling
  labels: {berth.io/owned: "true"}
rules:
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  {{- if ne $enabled "false" }}
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [berth-admission]
    verbs: [get, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-scheduling
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-scheduling}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: {{ .Release.Namespace }}}
{{- if ne $enabled "false" }}
---
apiVersion: v1
kind: Service
metadata:
  name: berth-admission
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
spec:
  selector:
    {{- include "berth.labels" "operator" | nindent 4 }}
  ports:
    - {name: admission, port: 7405}
---
# The operator adds the webhook and its CA if scheduling is on. The object is the chart's, so that it goes with the release.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: berth-admission
  labels: {berth.io/owned: "true"}
{{- end }}
{{- else if eq $enabled "true" }}
{{- fail "scheduling.enabled has no effect unless Berth is the pod network on a cloud's ENIs; set cloud.vSwitches, or remove scheduling.enabled" }}
{{- end }}
