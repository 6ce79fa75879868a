{{/* The main plugin's type, as far as the values or the record tell. */}}
{{- define "berth.mainPlugin" }}
{{- $recorded := include "berth.recordedChoice" . | fromJson }}
{{- $choice := include "berth.choice" . | fromJson | default $recorded }}
{{- dig "plugin" "type" "berth-cni" $choice }}
{{- end }}

{{/* What an earlier release's values chose. Releases before 0.5.0 did not record it, but `helm upgrade` sees it in the agents. */}}
{{- define "berth.runningDataPath" }}
{{- range dig "spec" "template" "spec" "containers" list (lookup "apps/v1" "DaemonSet" .Release.Namespace "berth-agent") }}
  {{- if eq .name "agent" }}
    {{- $path := "" }}
    {{- range .env }}
      {{- if eq .name "BERTH_AGENT_DATA_PATH" }}{{ $path = .value | default "" }}{{ end }}
    {{- end }}
    {{- $path }}
  {{- end }}
{{- end }}
{{- end }}

{{/* network.dataPath as auto, v1 or v2. Empty leaves it to the operator's record, because a template cannot tell an install from an upgrade. */}}
{{- define "berth.dataPath" }}
{{- $path := .Values.network.dataPath | default (include "berth.runningDataPath" .) | toString | trim | lower }}
{{- $path = get (dict "1" "v1" "2" "v2") $path | default $path }}
{{- if not (has $path (list "" "auto" "v1" "v2")) }}
  {{- fail (printf "network.dataPath cannot be %q; set it to auto, v1 or v2" $path) }}
{{- end }}
{{- if eq $path "v2" }}
  {{- $plugin := include "berth.mainPlugin" . }}
  {{- if ne $plugin "berth-cni" }}
    {{- fail (printf "network.dataPath=v2 requires berth-cni as the main plugin, but this cluster's main plugin is %s; set network.dataPath=auto, or move to network.mode=overlay first" $plugin) }}
  {{- end }}
{{- end }}
{{- $path }}
{{- end }}

{{/*
As in berth.agentVariable, a choice in the values restarts the agents. Without the record's key they use v1. The record has its own
variable, because a merge cannot turn `value` into `valueFrom`. An older record names its plugin before it has BERTH_AGENT_IPAM_ONLY.
*/}}
{{- define "berth.dataPathVariables" -}}
{{- with include "berth.dataPath" . -}}
- name: BERTH_AGENT_DATA_PATH
  value: {{ . }}
{{- else -}}
- name: BERTH_RECORDED_DATA_PATH
  valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_DATA_PATH, optional: true}}
{{- end }}
{{- if and (not (include "berth.choice" . | fromJson)) (ne (include "berth.mainPlugin" .) "berth-cni") }}
- name: BERTH_AGENT_IPAM_ONLY
  value: "true"
{{- else }}
{{- include "berth.agentVariable" (list . "BERTH_AGENT_IPAM_ONLY") }}
{{- end }}
{{- end }}

{{/* For NOTES.txt: what the agents will use. */}}
{{- define "berth.effectiveDataPath" }}
{{- $path := "auto" }}
{{- range list "berth-ca" "berth-cluster" "berth-node" }}
  {{- with lookup "v1" "ConfigMap" $.Release.Namespace . }}
    {{- $path = dig "data" "BERTH_AGENT_DATA_PATH" "v1" . }}
  {{- end }}
{{- end }}
{{- eq (include "berth.mainPlugin" .) "berth-cni" | ternary (include "berth.dataPath" . | default $path) "v1" }}
{{- end }}

{{/* Not empty if the agent looks for its node's cgroup. `--reuse-values` carries the former default "/" along, which only v2 takes at its word. */}}
{{- define "berth.findsCgroup" }}
{{- $path := .Values.network.cgroup | default "" | trim }}
{{- if or (not $path) (and (eq $path "/") (ne (include "berth.dataPath" .) "v2")) }}true{{ end }}
{{- end }}

{{/* network.cgroup as a folder of the agent's container. The kubelet puts the node's name in. */}}
{{- define "berth.cgroup" }}
{{- $path := .Values.network.cgroup | default "/" | trim }}
{{- if regexMatch "^/?sys/fs/cgroup(/|$)|(^|/)\\.\\.(/|$)" $path }}
  {{- fail (printf "network.cgroup cannot be %q; write the path below the root of cgroup v2, such as / or /kubepods.slice" $path) }}
{{- end }}
{{- $parts := regexSplit "(?i)\\$(\\(NODE(_NAME)?\\)|\\{NODE(_NAME)?\\})" $path -1 }}
{{- if contains "$" (join "" $parts) }}
  {{- fail (printf "network.cgroup %q has an unknown variable; write $(NODE) for the node's name" $path) }}
{{- end }}
{{- join "$(BERTH_NODE)" $parts | printf "/host/cgroup/%s" | clean }}
{{- end }}

{{/* The host's /sys/fs/bpf/berth. An agent with v1 needs it too, to remove what v2 has left. */}}
{{- define "berth.bpfDirVariable" -}}
- name: BERTH_AGENT_BPF_DIR
  value: /host/sys/fs/bpf/berth
{{- end }}

{{/* network.replaceKubeProxy as auto, on or off. YAML reads an unquoted on or off as a boolean. */}}
{{- define "berth.replaceKubeProxy" }}
{{- $value := .Values.network.replaceKubeProxy }}
{{- $written := kindIs "invalid" $value | ternary "" (toString $value | trim | lower) }}
{{- $mode := get (dict "" "auto" "true" "on" "yes" "on" "false" "off" "no" "off") $written | default $written }}
{{- if not (has $mode (list "auto" "on" "off")) }}
  {{- fail (printf "network.replaceKubeProxy cannot be %q; set it to auto, on or off" $written) }}
{{- end }}
{{- if and (eq $mode "on") (ne (include "berth.mainPlugin" .) "berth-cni") }}
  {{- fail (printf "network.replaceKubeProxy=on requires berth-cni as the main plugin, but this cluster's main plugin is %s; set network.replaceKubeProxy=auto and keep kube-proxy, or move to network.mode=overlay first" (include "berth.mainPlugin" .)) }}
{{- end }}
{{- $mode }}
{{- end }}
