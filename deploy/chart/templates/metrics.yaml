{{- if .Values.metrics.enabled }}
{{- range $component, $port := dict "operator" 7403 "agent" 7404 }}
---
apiVersion: v1
kind: Service
metadata:
  name: berth-{{ $component }}
  namespace: {{ $.Release.Namespace }}
  labels:
    berth.io/owned: "true"
    {{- include "berth.labels" $component | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "berth.labels" $component | nindent 4 }}
  ports:
    - {name: metrics, port: {{ $port }}}
{{- end }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: berth
  namespace: {{ $.Release.Namespace }}
  labels: {{ merge (dict "berth.io/owned" "true") (.labels | default dict) | toJson }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: berth
  endpoints:
    - {port: metrics, interval: {{ .interval }}}
{{- end }}
{{- end }}
{{- end }}
{{- /* With --reuse-values, an earlier chart's values lack prometheusRule. */}}
{{- if (.Values.metrics.prometheusRule).enabled }}
{{- if not .Values.metrics.enabled }}
{{- fail "metrics.prometheusRule.enabled needs the metrics; set metrics.enabled=true too" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: berth
  namespace: {{ .Release.Namespace }}
  labels: {{ merge (dict "berth.io/owned" "true") (.Values.metrics.prometheusRule.labels | default dict) | toJson }}
spec:
  {{- .Files.Get "alerts.yaml" | trim | nindent 2 }}
{{- end }}
