{{/* flows.enabled as true or false. Empty leaves it to the operator's record, because a template cannot tell an install from an upgrade. */}}
{{- define "berth.flows" }}
{{- $enabled := (.Values.flows).enabled }}
{{- if (.Values.flows).export }}
{{- if eq (toString $enabled) "false" }}
{{- fail "flows.export has nothing to write, because flows.enabled is false; set flows.enabled=true, or flows.export=false" }}
{{- end }}
{{- $enabled = true }}
{{- end }}
{{- kindIs "bool" $enabled | ternary $enabled "" }}
{{- end }}

{{/* As in berth.agentVariable, a choice in the values restarts the agents. Without the record's key they record nothing. */}}
{{- define "berth.flowsVariables" -}}
- name: BERTH_AGENT_FLOWS
{{- with include "berth.flows" . }}
  value: {{ quote . }}
{{- else }}
  valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_FLOWS, optional: true}}
{{- end }}
{{- if (.Values.flows).export }}
- name: BERTH_AGENT_FLOWS_EXPORT
  value: "true"
{{- end }}
{{- with (.Values.flows).sizeMiB }}
- name: BERTH_AGENT_FLOWS_SIZE_MIB
  value: {{ int . | quote }}
{{- end }}
{{- end }}
