{{/* tracing.endpoint as a URL, with OTLP's usual port if it has neither scheme nor port; empty = no traces. */}}
{{- define "berth.tracingEndpoint" }}
{{- with (.Values.tracing).endpoint | default "" | trim | lower | trimSuffix "/" }}
{{- $url := . }}
{{- if not (contains "://" .) }}
{{- $url = printf "http://%s%s" . (regexMatch ":[0-9]+$" . | ternary "" ":4317") }}
{{- end }}
{{- if or (hasSuffix ":4318" $url) (not (regexMatch `^https?://([a-z0-9][a-z0-9.-]*|\[[0-9a-f:]+\])(:[0-9]+)?$` $url)) }}
{{- fail (printf "tracing.endpoint is %q, but Berth sends OTLP over gRPC; give the collector's host and gRPC port, such as otel-collector.observability:4317" .) }}
{{- end }}
{{- $url }}
{{- end }}
{{- end }}

{{/* The collector's host if that may be a Service's: NAME, NAME.NAMESPACE, or NAME.NAMESPACE.svc with any domain. */}}
{{- define "berth.collectorService" }}
{{- $host := regexReplaceAll "^https?://|:[0-9]+$" (include "berth.tracingEndpoint" .) "" }}
{{- if regexMatch `^[a-z][a-z0-9-]*(\.[a-z0-9-]+(\.svc(\..*)?)?)?$` $host }}
{{- $host }}
{{- end }}
{{- end }}

{{- define "berth.tracingEnv" }}
{{- with include "berth.tracingEndpoint" . }}
- {name: BERTH_OTLP_ENDPOINT, value: {{ quote . }}}
{{- end }}
{{- end }}
