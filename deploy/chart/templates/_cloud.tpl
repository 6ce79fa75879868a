{{/* Not empty if the servers call a cloud. */}}
{{- define "berth.hasCloud" }}
{{- if or (.Values.cloud).vSwitches .Values.server.config.cloud }}true{{ end }}
{{- end }}

{{/* Not empty if all pods are on ENIs, so that the values need no subnet and no kind of network. */}}
{{- define "berth.isVpc" }}
{{- if or (.Values.cloud).vSwitches (and .Values.server.config.cloud (not .Values.subnets) (not .Values.network.mode)) }}true{{ end }}
{{- end }}

{{/* Takes ids as a list, or as one text with commas or spaces. Gives a JSON list. */}}
{{- define "berth.ids" }}
{{- regexSplit "[\\s,;]+" (. | default list | join "," | lower) -1 | compact | uniq | toJson }}
{{- end }}

{{/* server.config with the chart's defaults and the options that cloud.vSwitches implies, as JSON. The defaults leave Helm time to
roll a failed upgrade back; in values.yaml, --reuse-values would miss them. */}}
{{- define "berth.serverConfig" }}
{{- $config := mergeOverwrite (dict "cluster_version_hold_off_s" 600 "cluster_version_waits_for_agents" true) (.Values.server.config | default dict) }}
{{- $config = mergeOverwrite (dict "allow_flows_export" ((.Values.flows).export | default false)) $config }}
{{- if (.Values.cloud).vSwitches }}
  {{- $config = mergeOverwrite (dict "cloud" "alibaba" "default_pool" "default") $config }}
{{- end }}
{{- if (.Values.cloud).allowFewPods }}
  {{- $_ := set $config "allow_few_pods" true }}
{{- end }}
{{- with (.Values.cloud).rates }}
  {{- $rates := list }}
  {{- range $name, $number := . }}
    {{- $rates = append $rates (printf "%s=%d" $name (int $number)) }}
  {{- end }}
  {{- $_ := set $config "cloud_rates" (join "," $rates) }}
{{- end }}
{{- toJson $config }}
{{- end }}

{{/* The NodePool objects of the values, as a JSON list of specs with names. */}}
{{- define "berth.pools" }}
{{- $cloud := .Values.cloud | default dict }}
{{- $pools := list }}
{{- if $cloud.vSwitches }}
  {{- $fields := (.Files.Get "definitions/nodepool.yaml" | fromYaml).spec.properties }}
  {{- range $name, $own := merge (deepCopy ($cloud.pools | default dict)) (dict "default" dict) }}
    {{- range $key, $_ := $own }}
      {{- if not (hasKey $fields $key) }}
        {{- fail (printf "cloud.pools.%s.%s is not a field of a NodePool; use one of: %s" $name $key (keys $fields | sortAlpha | join ", ")) }}
      {{- end }}
    {{- end }}
    {{- $pool := mergeOverwrite (dict "name" $name "mode" "shared" "vSwitchOptions" $cloud.vSwitches) ($own | default dict) }}
    {{- $_ := set $pool "mode" ($pool.mode | toString | trim | lower | title) }}
    {{- if not (has $pool.mode $fields.mode.enum) }}
      {{- fail (printf "cloud.pools.%s.mode cannot be %q; set it to shared, trunk or exclusive" $name (toString $own.mode)) }}
    {{- end }}
    {{- range $key, $ids := pick $pool "vSwitchOptions" "securityGroupIDs" "draining" "blockedENIs" }}
      {{- $_ := set $pool $key (include "berth.ids" $ids | fromJsonArray) }}
    {{- end }}
    {{- $pools = append $pools $pool }}
  {{- end }}
{{- else if or $cloud.pools $cloud.ipv6 }}
  {{- fail "cloud.pools and cloud.ipv6 need the pods' vSwitches; set cloud.vSwitches, for example with --set 'cloud.vSwitches={vsw-0abc,vsw-0def}'" }}
{{- end }}
{{- toJson $pools }}
{{- end }}

{{/* The VSwitch objects of cloud.vSwitches and of the pools, in the same form. Each is named by its id. */}}
{{- define "berth.cloudSubnets" }}
{{- $ids := include "berth.ids" (.Values.cloud).vSwitches | fromJsonArray }}
{{- range include "berth.pools" . | fromJsonArray }}
  {{- $ids = concat $ids .vSwitchOptions }}
{{- end }}
{{- $subnets := list }}
{{- range uniq $ids }}
  {{- if not (regexMatch "^vsw-[-a-z0-9]+$" .) }}
    {{- fail (printf "%q is not the id of a vSwitch; cloud.vSwitches and the vSwitchOptions of cloud.pools take ids such as vsw-0abc" .) }}
  {{- end }}
  {{- $subnet := dict "name" . "cloudID" . }}
  {{- if $.Values.cloud.ipv6 }}
    {{- $_ := set $subnet "ipv6Cidr" "auto" }}
  {{- end }}
  {{- $subnets = append $subnets $subnet }}
{{- end }}
{{- toJson $subnets }}
{{- end }}

{{/* Fails if cloud.ipv6 changes for a vSwitch that pods use. A cloud's vSwitch cannot gain or lose IPv6. */}}
{{- define "berth.checkCloudFamilies" }}
{{- $before := dig "data" "subnets.json" "[]" (lookup "v1" "ConfigMap" .Release.Namespace "berth-network") | fromJsonArray }}
{{- range $subnet := include "berth.cloudSubnets" . | fromJsonArray }}
  {{- range $before }}
    {{- if and (eq .name $subnet.name) (ne (hasKey . "ipv6Cidr") (hasKey $subnet "ipv6Cidr")) }}
      {{- if ne (dig "status" "used" "0" (lookup "berth.io/v1beta1" "VSwitch" "" .name)) "0" }}
        {{- fail (printf "cloud.ipv6 was %t, and an upgrade cannot change it while pods use the vSwitch %s. Set it back, or replace that vSwitch by another one in cloud.vSwitches and cloud.pools" (hasKey . "ipv6Cidr") .name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes the values' network and the recorded choice. The kind of network for pods on ENIs, as in berth.choice. */}}
{{- define "berth.choiceOfVpc" }}
{{- $network := first . }}
{{- $recorded := last . }}
{{- $keys := include "berth.ownKeys" $network.plugin | fromJson }}
{{- $hasOther := and $recorded (or (ne $recorded.overlay "off") (ne $recorded.plugin.type "berth-cni") (eq (toString $recorded.plugin.mode) "routed")) }}
{{- if $network.mode }}
  {{- fail (printf "network.mode=%s contradicts cloud.vSwitches, whose pods use ENIs; remove one of them" $network.mode) }}
{{- else if or (ne ($keys.type | default "berth-cni") "berth-cni") (has (toString $keys.mode) (list "overlay" "routed")) }}
  {{- fail "pods on ENIs need berth-cni in the mode of their node's pool; remove network.plugin.type and network.plugin.mode" }}
{{- else if and $hasOther (not $keys.type) }}
  {{- fail "this cluster's pods do not use ENIs, and would have no network until they restart; to switch anyway, also set network.plugin.type=berth-cni" }}
{{- end }}
{{- dict "overlay" "off" "plugin" (mergeOverwrite (dict "type" "berth-cni" "capabilities" (dict "portMappings" true)) $keys) | toJson }}
{{- end }}

{{/*
The servers' endpoints and credentials for Alibaba Cloud. For RRSA the chart mounts the token itself: the webhook that would do it is a pod,
and gets no address before the servers run.
*/}}
{{- define "berth.cloudEnv" -}}
{{- $cloud := .Values.cloud | default dict }}
{{- if and (compact (values $cloud)) (not (include "berth.hasCloud" .)) }}
  {{- fail "values are set under cloud, but Berth uses no cloud; set cloud.vSwitches, or server.config.cloud=alibaba" }}
{{- else if and $cloud.oidcProviderArn (not $cloud.roleArn) }}
  {{- fail "cloud.oidcProviderArn needs the role that the servers assume; set cloud.roleArn" }}
{{- else if and $cloud.oidcProviderArn $cloud.credentialsSecret }}
  {{- fail "cloud.credentialsSecret and cloud.oidcProviderArn cannot both be set; remove one of them" }}
{{- end }}
{{- $endpoints := $cloud.endpoints | default (empty $cloud.vSwitches | ternary "public" "vpc") | trim | lower }}
{{- if eq $endpoints "vpc" }}
{{- if not (contains "ALIBABA_CLOUD_VPC_ENDPOINT_ENABLED" (toJson .Values.server.extraEnv)) }}
- {name: ALIBABA_CLOUD_VPC_ENDPOINT_ENABLED, value: "true"}
{{- end }}
{{- else if ne $endpoints "public" }}
  {{- fail (printf "cloud.endpoints cannot be %q; set it to vpc or public" $cloud.endpoints) }}
{{- end }}
{{- with $cloud.credentialsSecret }}
{{- range $key := list "ACCESS_KEY_ID" "ACCESS_KEY_SECRET" "SECURITY_TOKEN" }}
- name: ALIBABA_CLOUD_{{ $key }}
  valueFrom: {secretKeyRef: {name: {{ quote $cloud.credentialsSecret }}, key: ALIBABA_CLOUD_{{ $key }}, optional: {{ eq $key "SECURITY_TOKEN" }}}}
{{- end }}
{{- end }}
{{- with $cloud.resourceGroupID | default "" | trim | lower }}
{{- if not (regexMatch "^rg-[a-z0-9-]+$" .) }}
  {{- fail (printf "cloud.resourceGroupID cannot be %q; set it to one resource group's ID, such as rg-acfmxazb4ph6aiy" .) }}
{{- end }}
- {name: ALIBABA_CLOUD_RESOURCE_GROUP_ID, value: {{ quote . }}}
{{- end }}
{{- with $cloud.roleArn }}
- {name: ALIBABA_CLOUD_ROLE_ARN, value: {{ quote . }}}
{{- end }}
{{- with $cloud.oidcProviderArn }}
- {name: ALIBABA_CLOUD_OIDC_PROVIDER_ARN, value: {{ quote . }}}
- {name: ALIBABA_CLOUD_OIDC_TOKEN_FILE, value: /var/run/secrets/rrsa/token}
{{- end }}
{{- end }}

{{/* Not empty if scheduling.enabled has a meaning. Whether it is on, the operator records in the ConfigMap berth-node. */}}
{{- define "berth.canSchedule" }}
{{- if and (include "berth.hasCloud" .) (not (include "berth.isSecondary" .)) }}true{{ end }}
{{- end }}
