{{/* The subnets' keys for traffic with outside hosts, as text; empty if no subnet has one. A change restarts the operator. */}}
{{- define "berth.outside" }}
{{- range $subnet := .Values.subnets }}
  {{- with pick $subnet "masquerade" "masqueradeExempt" "announce" "interface" "routers" "autoAssign" }}{{ $subnet.name | default "pods" }}{{ toJson . }}{{ end }}
{{- end }}
{{- end }}

{{/* Whether the operator must report Services: to translate them, and to find one that takes an announced address. */}}
{{- define "berth.needsServices" }}
{{- if or (eq (include "berth.mainPlugin" .) "berth-cni") (include "berth.choice" . | fromJson).onlyIfBridge }}true{{ end }}
{{- end }}

{{/* Fails for such keys, and for network.bgp, where they would do nothing. */}}
{{- define "berth.checkOutside" }}
{{- $recorded := include "berth.recordedChoice" . | fromJson }}
{{- $type := dig "plugin" "type" "berth-cni" (include "berth.choice" . | fromJson | default $recorded) | toString }}
{{- $used := list }}
{{- range $path, $subnet := include "berth.subnetsByPath" . | fromJson }}
  {{- $announce := .announce | default "none" | trim | lower }}
  {{- if not (has $announce (list "none" "link" "bgp")) }}
    {{- fail (printf "%s.announce cannot be %q; set it to none, link or bgp" $path .announce) }}
  {{- end }}
  {{- if and .interface (ne $announce "link") }}
    {{- fail (printf "%s.interface has no effect without announce=link; set that, or remove it" $path) }}
  {{- end }}
  {{- if and .routers (eq $announce "none") }}
    {{- fail (printf "%s.routers has no effect without announce; set that to link or bgp, or remove the routers" $path) }}
  {{- end }}
  {{- range $key, $isSet := dict "announce" (ne $announce "none") "masquerade" (hasKey . "masquerade") "masqueradeExempt" .masqueradeExempt }}
    {{- if $isSet }}
      {{- $used = append $used (printf "%s.%s" $path $key) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with int (.Values.network.bgp).routeTable }}
  {{- if or (has . (list 253 254 255)) (ge . 97000) }}
    {{- fail (printf "network.bgp.routeTable cannot be %d, because the kernel uses 253 to 255, and Berth the tables from 97000; choose an unused one, such as 200" .) }}
  {{- end }}
  {{- if include "berth.isVpc" $ }}
    {{- fail "network.bgp.routeTable has no effect with cloud.vSwitches, because the VPC routes pods' addresses itself; remove it" }}
  {{- end }}
  {{- $used = append $used "network.bgp.routeTable" }}
{{- end }}
{{- if and $used (ne $type "berth-cni") }}
  {{- fail (printf "%s has no effect while another plugin carries the pods' packets; remove it, or set network.mode to overlay, direct or routed" (first $used)) }}
{{- end }}
{{- end }}
