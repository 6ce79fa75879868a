{{/*
The kind of network that the values choose, as JSON: {"overlay": "off|vxlan|direct", "plugin": MAIN PLUGIN}, or {} if they choose none.
The operator keeps the last choice in the ConfigMap berth-node, because `helm template` cannot look into the cluster.
With `helm upgrade --reuse-values` these templates see the values.yaml of the first install, so any newer value may be absent.
*/}}
{{- define "berth.choice" }}
{{- $network := .Values.network }}
{{- $plugin := deepCopy ($network.plugin | default dict) }}
{{- $recorded := include "berth.recordedChoice" . | fromJson }}
{{- $choice := dict }}
{{- $staysSecondary := and (not (.Values.cloud).vSwitches) (eq (dig "plugin" "type" "" $recorded | toString) "none") }}
{{- if and (include "berth.isVpc" .) (not $staysSecondary) }}
  {{- $choice = include "berth.choiceOfVpc" (list $network $recorded) | fromJson }}
{{- else if eq (toString $network.mode) "secondary" }}
  {{- $choice = dict "overlay" "off" "plugin" (dict "type" "none") }}
{{- else if $network.mode }}
  {{- $choice = include "berth.choiceOfMode" $network | fromJson }}
{{- else if $plugin }}
  {{- $choice = dict "overlay" "off" "plugin" (mergeOverwrite (include "berth.bridge" . | fromJson) $plugin) }}
  {{- if eq $choice.plugin.type "berth-cni" }}
    {{- $_ := set $choice "plugin" (omit $choice.plugin "bridge" "isGateway" "forceAddress") }}
  {{- end }}
  {{- if eq (toString $plugin.mode) "overlay" }}
    {{- fail "network.plugin.mode=overlay does not turn on the agents' tunnel; set network.mode=overlay instead" }}
  {{- end }}
  {{- /* Keys without a type have always meant the bridge. They must not turn another network into one. */}}
  {{- if not $plugin.type }}
    {{- $_ := set $choice "onlyIfBridge" true }}
  {{- end }}
  {{- $current := dig "plugin" "type" "bridge" $recorded }}
  {{- $isLeftOver := and (eq $choice.plugin.type "bridge") (include "berth.hasBridgeDefaults" $plugin) (ne ($recorded.overlay | default "off") "off") }}
  {{- if or $isLeftOver (and $choice.onlyIfBridge (ne $current "bridge")) }}
    {{- fail (printf "network.plugin without network.mode selects the bridge plugin, but this cluster runs %s; set network.mode to the kind of network that you want, or set network.plugin.type" $current) }}
  {{- end }}
{{- else if not $recorded }}
  {{- $choice = include "berth.unrecordedChoice" . | fromJson }}
{{- end }}
{{- with $choice | default $recorded }}
  {{- include "berth.checkOptions" (list $network .) }}
{{- end }}
{{- toJson $choice }}
{{- end }}

{{/* The choice that the operator has recorded, as JSON; {} if there is none. */}}
{{- define "berth.recordedChoice" }}
{{- (include "berth.configMapData" (list . "berth-node") | fromJson).choice | default "{}" }}
{{- end }}

{{/*
Takes the chart's context and the name of a ConfigMap in the release's namespace. Returns its data as JSON; {} if it is missing.
The context remembers the answer, because the templates ask about sixty times, and each lookup calls the API server twice.
*/}}
{{- define "berth.configMapData" }}
{{- $root := first . }}
{{- $key := print "configmap/" (last .) }}
{{- if not (hasKey $root $key) }}
  {{- $_ := set $root $key (lookup "v1" "ConfigMap" $root.Release.Namespace (last .) | dig "data" dict | toJson) }}
{{- end }}
{{- get $root $key }}
{{- end }}

{{/* The default of releases without network.mode. */}}
{{- define "berth.bridge" -}}
{"type": "bridge", "bridge": "berth0", "isGateway": true, "forceAddress": true, "ipMasq": false}
{{- end }}

{{/* Not empty if the plugin has the keys of that default, which --reuse-values carries along. */}}
{{- define "berth.hasBridgeDefaults" }}
{{- if and (hasKey . "bridge") (hasKey . "isGateway") (hasKey . "forceAddress") }}true{{ end }}
{{- end }}

{{/* A plugin without what only --reuse-values has put there. */}}
{{- define "berth.ownKeys" }}
{{- $plugin := deepCopy (. | default dict) }}
{{- if include "berth.hasBridgeDefaults" $plugin }}
  {{- range $key, $value := include "berth.bridge" . | fromJson }}
    {{- if eq (toJson $value) (toJson (get $plugin $key)) }}
      {{- $_ := unset $plugin $key }}
    {{- end }}
  {{- end }}
{{- end }}
{{- toJson $plugin }}
{{- end }}

{{- define "berth.choiceOfMode" }}
{{- $keys := include "berth.ownKeys" .plugin | fromJson }}
{{- $plugin := include "berth.bridge" . | fromJson }}
{{- $foreign := list }}
{{- if ne .mode "bridge" }}
  {{- $plugin = dict "type" "berth-cni" "mode" (eq .mode "routed" | ternary "routed" "overlay") "ipMasq" true "capabilities" (dict "portMappings" true) }}
  {{- $foreign = keys (pick $keys "bridge" "isGateway" "isDefaultGateway" "forceAddress" "hairpinMode" "promiscMode" "master") }}
{{- end }}
{{- range $key := list "type" "mode" }}
  {{- if and (hasKey $keys $key) (ne (toString (get $keys $key)) (get $plugin $key)) }}
    {{- $foreign = append $foreign $key }}
  {{- end }}
{{- end }}
{{- with $foreign }}
  {{- fail (printf "network.mode=%s contradicts network.plugin.%s; remove one of them (an upgrade that reuses values needs --reset-then-reuse-values --set network.plugin=null)" $.mode (sortAlpha . | join ", network.plugin.")) }}
{{- end }}
{{- dict "overlay" (get (dict "overlay" "vxlan" "direct" "direct") .mode | default "off") "plugin" (mergeOverwrite $plugin $keys) | toJson }}
{{- end }}

{{/* While there is no record, `helm upgrade` still sees what the release before it had. */}}
{{- define "berth.unrecordedChoice" }}
{{- $choice := dict }}
{{- range $file, $text := include "berth.configMapData" (list . "berth-network") | fromJson }}
  {{- if eq $file "network.json" }}
    {{- $choice = (fromJson $text).choice | default dict }}
  {{- else if hasSuffix ".conflist" $file }}
    {{- $plugin := first (fromJson $text).plugins }}
    {{- $_ := set $plugin "ipam" (omit $plugin.ipam "type" "endpoints" "routes" "cluster") }}
    {{- $choice = dict "overlay" "off" "plugin" $plugin }}
  {{- end }}
{{- end }}
{{- toJson $choice }}
{{- end }}

{{/* Takes the values' network and a choice. Fails for an option that would do nothing. */}}
{{- define "berth.checkOptions" }}
{{- $network := first . }}
{{- $choice := last . }}
{{- $keys := include "berth.ownKeys" $network.plugin | fromJson }}
{{- if eq (toString $choice.plugin.type) "none" }}
  {{- include "berth.checkSecondary" $network }}
{{- end }}
{{- if and $network.vxlanPort (eq $choice.overlay "off") }}
  {{- fail "network.vxlanPort is set, but this network has no tunnel; remove it, or set network.mode=overlay" }}
{{- end }}
{{- if and $network.masquerade (has $choice.plugin.type (list "macvlan" "ipvlan" "host-device" "vlan")) }}
  {{- fail (printf "the plugin %s cannot masquerade; remove network.masquerade" $choice.plugin.type) }}
{{- end }}
{{- range $option, $key := dict "masquerade" "ipMasq" "mtu" "mtu" }}
  {{- if and (hasKey $network $option) (hasKey $keys $key) (ne (toJson (get $network $option)) (toJson (get $keys $key))) }}
    {{- fail (printf "network.%s contradicts network.plugin.%s; remove one of them" $option $key) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes the values' network. With mode secondary, the pod network and its policies are another plugin's. */}}
{{- define "berth.checkSecondary" }}
{{- $unused := keys (pick . "masquerade" "mtu" "vxlanPort" "routes") }}
{{- range $key, $value := dict "plugin" (include "berth.ownKeys" .plugin | fromJson) "chained" .chained "peerAnnotations" .peerAnnotations "dataPath" (has (toString .dataPath | trim | lower) (list "v2" "2")) "policy" (has (toString .policy | trim | lower) (list "enforce" "audit")) }}
  {{- if $value }}
    {{- $unused = append $unused $key }}
  {{- end }}
{{- end }}
{{- with $unused }}
  {{- fail (printf "network.%s has no effect with network.mode=secondary, where another plugin provides the pod network; remove it, and configure each network in its NetworkAttachmentDefinition" (sortAlpha . | join ", network.")) }}
{{- end }}
{{- end }}

{{/* Not empty if Berth serves only secondary networks, by the values or the record. */}}
{{- define "berth.isSecondary" }}
{{- $recorded := include "berth.recordedChoice" . | fromJson }}
{{- if eq (dig "plugin" "type" "" (include "berth.choice" . | fromJson | default $recorded) | toString) "none" }}true{{ end }}
{{- end }}

{{/*
Takes the chart's context and the name of an agent's variable that depends on the kind of network. A choice in the values goes into the
pod itself, so that a new choice restarts the agents and none reads the record too early. The record is missing only in the first
upgrade of a bridge cluster, whose agents need none of these variables.
*/}}
{{- define "berth.agentVariable" }}
{{- $root := first . }}
{{- $name := last . }}
{{- $choice := include "berth.choice" $root | fromJson }}
{{- if or (not $choice) $choice.onlyIfBridge }}
- name: {{ $name }}
  valueFrom: {configMapKeyRef: {name: berth-node, key: {{ $name }}, optional: true}}
{{- else }}
  {{- $values := dict "BERTH_AGENT_OVERLAY" $choice.overlay }}
  {{- if ne $choice.plugin.type "berth-cni" }}
    {{- $_ := set $values "BERTH_AGENT_IPAM_ONLY" "true" }}
  {{- end }}
  {{- if eq $choice.plugin.type "none" }}
    {{- $_ := set $values "BERTH_AGENT_SECONDARY_ONLY" "true" }}
  {{- else if eq $choice.plugin.type "berth-cni" }}
    {{- $_ := set $values "BERTH_AGENT_UPLINK" $choice.plugin.uplink }}
    {{- if eq $choice.overlay "off" }}
      {{- $cidrs := list }}
      {{- range $root.Values.subnets }}
        {{- $cidrs = concat $cidrs (compact (list .cidr .ipv6Cidr)) }}
      {{- end }}
      {{- $_ := set $values "BERTH_AGENT_POD_CIDRS" (join "," $cidrs) }}
    {{- end }}
  {{- end }}
  {{- with get $values $name }}
- name: {{ $name }}
  value: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Empty for berth-cni without a mode. It has always used the link of the default route, and an upgrade must not move its pods to another. */}}
{{- define "berth.usesNodeAddress" }}
{{- $recorded := include "berth.recordedChoice" . | fromJson }}
{{- $plugin := (include "berth.choice" . | fromJson | default $recorded).plugin | default dict }}
{{- if or (ne (toString $plugin.type) "berth-cni") (has (toString $plugin.mode) (list "overlay" "routed")) }}true{{ end }}
{{- end }}

{{/* network.policy as enforce, audit or off; empty if the values choose nothing. YAML reads an unquoted off as false. */}}
{{- define "berth.policy" }}
{{- $value := .Values.network.policy }}
{{- $policy := kindIs "invalid" $value | ternary "" (toString $value | trim | lower) }}
{{- if not (has $policy (list "" "enforce" "audit" "off" "false")) }}
  {{- fail (printf "network.policy cannot be %q; set it to enforce, audit or off" $policy) }}
{{- end }}
{{- replace "false" "off" $policy }}
{{- end }}

{{/* As in berth.agentVariable, a choice in the values restarts the agents. Without the record's key they are off. */}}
{{- define "berth.policyVariable" -}}
- name: BERTH_AGENT_NETWORK_POLICY
{{- with include "berth.policy" . }}
  value: {{ quote . }}
{{- else }}
  valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_NETWORK_POLICY, optional: true}}
{{- end }}
{{- end }}

{{/* For NOTES.txt: what the operator will record; empty if nobody has chosen. */}}
{{- define "berth.effectivePolicy" }}
{{- $policy := "enforce" }}
{{- range list "berth-ca" "berth-cluster" "berth-node" }}
  {{- with lookup "v1" "ConfigMap" $.Release.Namespace . }}
    {{- $policy = dig "data" "BERTH_AGENT_NETWORK_POLICY" "" . }}
  {{- end }}
{{- end }}
{{- include "berth.policy" . | default $policy }}
{{- end }}
