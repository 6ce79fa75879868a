# The subnets, for which the operator makes VSwitch objects, and the network's configuration, which is installed on every node.
{{- $names := list }}
{{- $routes := list }}
{{- $subnets := list }}
{{- range .Values.subnets }}
{{- $subnet := merge (dict) . (dict "name" "pods" "zone" "default") }}
{{- if has $subnet.name $names }}
{{- fail (printf "subnets: two are named %q; give each a name of its own" $subnet.name) }}
{{- end }}
{{- $names = append $names $subnet.name }}
{{- $subnets = append $subnets $subnet }}
{{- $routes = concat $routes (ternary (list (dict "dst" "0.0.0.0/0")) list (hasKey . "cidr")) }}
{{- $routes = concat $routes (ternary (list (dict "dst" "::/0")) list (hasKey . "ipv6Cidr")) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: berth-network
  namespace: {{ .Release.Namespace }}
data:
  subnets.json: |
    {{- toPrettyJson $subnets | nindent 4 }}
  {{ .Values.network.file }}: |
    {{- $annotations := dict "io.kubernetes.cri.pod-annotations" true }}
    {{- $plugin := deepCopy .Values.network.plugin }}
    {{- if eq $plugin.type "berth-cni" }}
    {{- $plugin = omit $plugin "bridge" "isGateway" "forceAddress" }}
    {{- end }}
    {{- $_ := set $plugin "capabilities" (merge (dict) ($plugin.capabilities | default dict) $annotations) }}
    {{- $ipam := dict "type" "berth-cni" "endpoints" (list "unix:///run/berth/agent.sock") "routes" (hasKey .Values.network "routes" | ternary .Values.network.routes (uniq $routes)) }}
    {{- if ne .Values.operator.cluster "default" }}
    {{- $_ := set $ipam "cluster" .Values.operator.cluster }}
    {{- end }}
    {{- $_ := set $plugin "ipam" (merge (dict) ($plugin.ipam | default dict) $ipam) }}
    {{- $plugins := concat (list $plugin) .Values.network.chained }}
    {{- dict "cniVersion" "1.0.0" "name" .Values.network.name "plugins" $plugins | toPrettyJson | nindent 4 }}
