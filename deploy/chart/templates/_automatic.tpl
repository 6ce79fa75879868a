{{/* Not empty if the operator decides the install: the values have defaultSubnet, or they have no subnets. */}}
{{- define "berth.isAutomatic" }}
{{- if and (or .Values.defaultSubnet (not .Values.subnets)) (not (include "berth.isSecondary" .)) (not (include "berth.isVpc" .)) }}true{{ end }}
{{- end }}

{{/*
Not empty if the operator decides the install, or may have decided it before subnets were added. A dry run of an upgrade cannot look
into the cluster, and so must assume that.
*/}}
{{- define "berth.mayHaveDecision" }}
{{- $isBlindUpgrade := and .Release.IsUpgrade (not (lookup "v1" "ConfigMap" .Release.Namespace "berth-network")) }}
{{- if or (include "berth.isAutomatic" .) $isBlindUpgrade (lookup "v1" "ConfigMap" .Release.Namespace "berth-decision") }}true{{ end }}
{{- end }}

{{/* Fails if the values ask for a chosen subnet where Berth cannot choose one. */}}
{{- define "berth.checkAutomatic" }}
{{- $recorded := include "berth.recordedChoice" . | fromJson }}
{{- $hasNoTunnel := or (include "berth.hasCloud" .) (eq (toString (include "berth.choice" . | fromJson | default $recorded).overlay) "off") }}
{{- $remedy := "set the pods' subnet, for example with --set subnets[0].cidr=10.144.0.0/16; on Alibaba Cloud set cloud.vSwitches; or set network.mode=secondary" }}
{{- if and .Values.defaultSubnet $hasNoTunnel }}
  {{- fail "defaultSubnet has no effect, because Berth chooses a subnet only for the modes overlay and direct, and without a cloud; remove it, or move its keys to an entry of subnets" }}
{{- end }}
{{- if include "berth.isAutomatic" . }}
  {{- if $hasNoTunnel }}
    {{- fail (printf "subnets is empty, and Berth chooses them only for the modes overlay and direct; %s" $remedy) }}
  {{- end }}
  {{- $name := (.Values.defaultSubnet).name | default "pods" }}
  {{- range $index, $subnet := .Values.subnets }}
    {{- if eq ($subnet.name | default "pods") $name }}
      {{- fail (printf "defaultSubnet and subnets[%d] both describe the subnet %q; to change that subnet, use only defaultSubnet, and to add another, set subnets[%d].name" $index $name $index) }}
    {{- end }}
  {{- end }}
  {{- /* A dry run and `helm template` cannot look into the cluster, and find no ConfigMap. */}}
  {{- $running := (lookup "v1" "ConfigMap" .Release.Namespace "berth-network").data }}
  {{- if and .Release.IsUpgrade $running (not $running.automatic) }}
    {{- $decision := (lookup "v1" "ConfigMap" .Release.Namespace "berth-decision").data }}
    {{- if and .Values.defaultSubnet (not $decision) }}
      {{- fail "defaultSubnet has no effect, because this install began with subnets, so Berth chose none; use --reuse-values, and move its keys to an entry of subnets" }}
    {{- else if not (or .Values.defaultSubnet (include "berth.usesChosenSubnets" (list $running $decision))) }}
      {{- fail (printf "subnets is empty, and an upgrade cannot drop them; use --reuse-values, or %s" $remedy) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Takes the data of the ConfigMaps berth-network and berth-decision. Not empty if the chosen subnets still exist and no entry of subnets
has replaced them, so that the values can go back to having no subnets.
*/}}
{{- define "berth.usesChosenSubnets" }}
{{- $listed := list }}
{{- range get (first .) "subnets.json" | default "[]" | fromJsonArray }}
  {{- $listed = append $listed .name }}
{{- end }}
{{- $chosen := get (last . | default dict) "subnets.json" | default "[]" | fromJsonArray }}
{{- $areInUse := not (empty $chosen) }}
{{- range $chosen }}
  {{- $areInUse = and $areInUse (not (has .name $listed)) (lookup "berth.io/v1beta1" "VSwitch" "" .name) }}
{{- end }}
{{- if $areInUse }}true{{ end }}
{{- end }}

{{/* The subnets of the values as a JSON object, by their paths in the values, such as subnets[0] and defaultSubnet. */}}
{{- define "berth.subnetsByPath" }}
{{- $all := dict }}
{{- range $index, $subnet := .Values.subnets }}
  {{- $_ := set $all (printf "subnets[%d]" $index) $subnet }}
{{- end }}
{{- with .Values.defaultSubnet }}
  {{- $_ := set $all "defaultSubnet" . }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* For NOTES.txt: the number of Ready nodes, if Berth's agents do not run yet. Only a node with a pod network is Ready. */}}
{{- define "berth.nodesWithNetwork" }}
{{- $count := 0 }}
{{- if not (dig "status" "numberReady" 0 (lookup "apps/v1" "DaemonSet" .Release.Namespace "berth-agent")) }}
  {{- range (lookup "v1" "Node" "" "").items }}
    {{- if ne (dig "metadata" "labels" "type" "" .) "virtual-kubelet" }}
      {{- range dig "status" "conditions" list . }}
        {{- if and (eq .type "Ready") (eq .status "True") }}{{ $count = add1 $count }}{{ end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $count }}{{ $count }}{{ end }}
{{- end }}

{{/* A variable without which no container starts. The operator makes its ConfigMap once it has decided. */}}
{{- define "berth.decisionVariable" }}
{{- if include "berth.isAutomatic" . }}
- name: BERTH_CHOSEN_SUBNETS
  valueFrom: {configMapKeyRef: {name: berth-decision, key: subnets.json}}
{{- end }}
{{- end }}
