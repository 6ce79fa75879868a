{{- if .Values.networkPolicy.enabled }}
# For clusters that deny by default, with a policy engine that covers pods on the host network. Callers are nodes, which no pod selector matches.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: berth
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: berth}
  policyTypes: [Ingress, Egress]
  egress: [{}]
  ingress:
    - ports: [{port: 7400}, {port: 7401}]
    {{- if include "berth.canSchedule" . }}
    - ports: [{port: 7405}]
    {{- end }}
    {{- if .Values.metrics.enabled }}
    - ports: [{port: 7402}, {port: 7403}, {port: 7404}]
      from: {{ toJson .Values.networkPolicy.metricsFrom }}
    {{- end }}
{{- end }}
