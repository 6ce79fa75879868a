{{/* Not empty if the values have no subnets, so that the operator decides the install. */}}
{{- define "berth.isAutomatic" }}
{{- if not (or .Values.subnets (include "berth.isSecondary" .) (include "berth.isVpc" .)) }}true{{ end }}
{{- end }}

{{/* Only a first install of the overlay may decide by itself, and only the upgrades of that install may go on without subnets. */}}
{{- define "berth.checkAutomatic" }}
{{- if include "berth.isAutomatic" . }}
  {{- $remedy := "set the pods' subnet, for example with --set subnets[0].cidr=10.144.0.0/16; on Alibaba Cloud set cloud.vSwitches; or set network.mode=secondary" }}
  {{- $recorded := dig "data" "choice" "{}" (lookup "v1" "ConfigMap" .Release.Namespace "berth-node") | fromJson }}
  {{- if or (include "berth.hasCloud" .) (eq (toString (include "berth.choice" . | fromJson | default $recorded).overlay) "off") }}
    {{- fail (printf "subnets is empty, and Berth chooses them only for the modes overlay and direct; %s" $remedy) }}
  {{- end }}
  {{- if and .Release.IsUpgrade (not (dig "data" "automatic" "" (lookup "v1" "ConfigMap" .Release.Namespace "berth-network"))) }}
    {{- fail (printf "subnets is empty, and an upgrade cannot drop them; use --reuse-values, or %s. If the install had none, a dry run needs --dry-run=server" $remedy) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A variable without which no container starts. The operator makes its ConfigMap once it has decided. */}}
{{- define "berth.decisionVariable" }}
{{- if include "berth.isAutomatic" . }}
- name: BERTH_CHOSEN_SUBNETS
  valueFrom: {configMapKeyRef: {name: berth-decision, key: subnets.json}}
{{- end }}
{{- end }}
