{{/* network.beside as JSON, cleaned and checked. The result is empty if the values lack it, and null if they end it. */}}
{{- define "berth.beside" }}
{{- $values := .Values.network.beside | default dict }}
{{- $beside := dict "serve" ($values.serve | default "" | trim | lower | default "chosen") "confDir" (.Values.network.confDir | default "/etc/cni/net.d") }}
{{- if not (has $beside.serve (list "none" "chosen" "all")) }}
  {{- fail (printf "network.beside.serve cannot be %q; set it to none, chosen or all" $values.serve) }}
{{- end }}
{{- range $key := list "cidrs" "namespaces" "optInNamespaces" }}
  {{- $_ := set $beside $key (include "berth.ids" (get $values $key) | fromJsonArray) }}
{{- end }}
{{- range $key := list "namespaces" "optInNamespaces" }}
  {{- range get $beside $key }}
    {{- if not (regexMatch "^([*]|[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)$" .) }}
      {{- fail (printf "network.beside.%s has %q, which is no namespace's name; list whole names, or \"*\" for every namespace" $key .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if eq (join "," $beside.cidrs) "none" }}
  {{- if ne $beside.serve "all" }}
    {{- fail "network.beside.cidrs=none says that the other network is gone, so Berth would serve all pods; also set network.beside.serve=all, or name that network's ranges" }}
  {{- end }}
  {{- print "null" }}
{{- else if $beside.cidrs }}
  {{- range $beside.cidrs }}
    {{- if not (include "berth.prefixBits" .) }}
      {{- fail (printf "network.beside.cidrs has %q, which is no CIDR; write the other network's pod range like 10.244.0.0/16 or fd00:244::/56" .) }}
    {{- end }}
  {{- end }}
  {{- toJson $beside }}
{{- else if or $values.serve $beside.namespaces $beside.optInNamespaces }}
  {{- if not (include "berth.mayHaveDecision" .) }}
    {{- fail "network.beside.cidrs is empty; set it to the other network's pod ranges, for example with --set network.beside.cidrs=10.244.0.0/16, or upgrade with --reset-then-reuse-values. If Berth chose its subnet in this cluster, set defaultSubnet.name=pods instead" }}
  {{- end }}
  {{- toJson $beside }}
{{- end }}
{{- end }}

{{/* The setting by the values or else the record, as JSON; empty if Berth is the only pod network. */}}
{{- define "berth.effectiveBeside" }}
{{- $recorded := dig "data" "beside.json" "" (lookup "v1" "ConfigMap" .Release.Namespace "berth-node") }}
{{- include "berth.beside" . | default $recorded | trimPrefix "null" }}
{{- end }}

{{/* A CIDR's family and prefix, such as 4:00001010 for 10.0.0.0/8, so that hasPrefix finds overlaps. Any other text gives nothing. */}}
{{- define "berth.prefixBits" }}
{{- $address := splitList "/" . | first | lower }}
{{- $length := splitList "/" . | last | atoi }}
{{- $bits := "" }}
{{- if regexMatch "^((0|[1-9][0-9]{0,2})[.]){3}(0|[1-9][0-9]{0,2})/[0-9]{1,2}$" . }}
  {{- range splitList "." $address }}
    {{- $bits = printf "%s%08b" $bits (atoi .) }}
  {{- end }}
  {{- if and (eq (len $bits) 32) (le $length 32) }}4:{{ trunc $length $bits }}{{ end }}
{{- else if regexMatch "^[[:xdigit:]]{1,4}(::?[[:xdigit:]]{1,4}){0,7}(::)?/[0-9]{1,3}$" . }}
  {{- $omitted := splitList ":" $address | compact | len | sub 8 | max 1 | int }}
  {{- range replace "::" (print ":" (repeat $omitted "0:")) $address | splitList ":" | compact }}
    {{- $bits = printf "%s%016b" $bits (print "0x" . | int) }}
  {{- end }}
  {{- if and (eq (len $bits) 128) (le $length 128) }}6:{{ trunc $length $bits }}{{ end }}
{{- end }}
{{- end }}

{{/* This check refuses the values that would harm the other network's pods. */}}
{{- define "berth.checkBeside" }}
{{- with include "berth.effectiveBeside" . }}
  {{- $beside := fromJson . }}
  {{- $orEnd := "If there is no other pod network any more, set network.beside.cidrs=none,network.beside.serve=all" }}
  {{- $recorded := include "berth.recordedChoice" $ | fromJson }}
  {{- if include "berth.hasCloud" $ }}
    {{- fail (printf "network.beside does not work with a cloud's ENIs; use subnets in place of the cloud's values. %s" $orEnd) }}
  {{- end }}
  {{- if eq (toString (include "berth.choice" $ | fromJson | default $recorded).overlay) "off" }}
    {{- fail (printf "network.beside needs Berth's tunnel; set network.mode to overlay or direct. %s" $orEnd) }}
  {{- end }}
  {{- range $.Values.network.chained }}
    {{- if and (ne (toString .type) "bandwidth") (ne $beside.serve "all") }}
      {{- fail "network.chained would also run for the other network's pods, so it may have only bandwidth; remove it with --set network.chained=null, or set network.beside.serve=all" }}
    {{- end }}
  {{- end }}
  {{- range $path, $subnet := include "berth.subnetsByPath" $ | fromJson }}
    {{- range $key, $cidr := pick $subnet "cidr" "ipv6Cidr" }}
      {{- $ours := include "berth.prefixBits" $cidr }}
      {{- range $beside.cidrs }}
        {{- $theirs := include "berth.prefixBits" . }}
        {{- if and $ours $theirs (or (hasPrefix $ours $theirs) (hasPrefix $theirs $ours)) }}
          {{- fail (printf "%s.%s %s overlaps %s of network.beside.cidrs, which the other network hands out; give Berth a range of its own. %s" $path $key $cidr . $orEnd) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The agents get only the ranges, so that a new choice of pods restarts none of them. */}}
{{- define "berth.besideVariable" }}
{{- $beside := include "berth.beside" . }}
{{- if or (not $beside) (contains `"cidrs":[]` $beside) }}
- name: BERTH_AGENT_BESIDE_CIDRS
  valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_BESIDE_CIDRS, optional: true}}
{{- else if ne $beside "null" }}
- name: BERTH_AGENT_BESIDE_CIDRS
  value: {{ (fromJson $beside).cidrs | sortAlpha | join "," | quote }}
{{- end }}
{{- end }}
