# What the values say about the network. The operator makes a VSwitch object of each subnet, and of network.json the nodes'
# configuration in the ConfigMap berth-node. Without a choice here, a new cluster gets the overlay and a running one keeps its network.
{{- include "berth.checkAutomatic" . }}
{{- include "berth.checkOutside" . }}
{{- include "berth.checkBeside" . }}
{{- include "berth.checkCloudFamilies" . }}
{{- $names := list }}
{{- $routes := list }}
{{- $subnets := list }}
{{- range .Values.subnets }}
{{- $subnet := merge (dict) . (dict "name" "pods" "zone" "default") }}
{{- if has $subnet.name $names }}
{{- fail (printf "subnets has two entries named %q; give each a unique name" $subnet.name) }}
{{- end }}
{{- $names = append $names $subnet.name }}
{{- $subnets = append $subnets $subnet }}
{{- $routes = concat $routes (ternary (list (dict "dst" "0.0.0.0/0")) list (hasKey . "cidr")) }}
{{- $routes = concat $routes (ternary (list (dict "dst" "::/0")) list (hasKey . "ipv6Cidr")) }}
{{- end }}
{{- $subnets = concat $subnets (include "berth.cloudSubnets" . | fromJsonArray) | default list }}
{{- if include "berth.isVpc" . }}
{{- $routes = list (dict "dst" "0.0.0.0/0") (dict "dst" "::/0") }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: berth-network
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
  annotations:
    {{- include "berth.versionAnnotation" . | nindent 4 }}
data:
  subnets.json: |
    {{- toPrettyJson $subnets | nindent 4 }}
  {{- if include "berth.isAutomatic" . }}
  automatic: "true"
  {{- end }}
  {{- with .Values.defaultSubnet }}
  defaultSubnet.json: |
    {{- toPrettyJson . | nindent 4 }}
  {{- end }}
  {{- if not (hasKey .Values.network "routes") }}
  defaultRoutes: "true"
  {{- end }}
  {{- if include "berth.hasCloud" . }}
  pools.json: |
    {{- include "berth.pools" . | fromJsonArray | toPrettyJson | nindent 4 }}
  {{- end }}
  {{- if include "berth.canSchedule" . }}
  {{- $enabled := (.Values.scheduling).enabled }}
  scheduling: {{ kindIs "bool" $enabled | ternary $enabled "" | quote }}
  {{- end }}
  {{- with include "berth.dataPath" . }}
  dataPath: {{ . }}
  {{- end }}
  {{- with include "berth.flows" . }}
  flows: {{ quote . }}
  {{- end }}
  {{- with include "berth.beside" . }}
  beside.json: |
    {{ . }}
  {{- end }}
  network.json: |
    {{- $ipam := dict "type" "berth-cni" "endpoints" (list "unix:///run/berth/agent.sock") "routes" (hasKey .Values.network "routes" | ternary .Values.network.routes (uniq $routes)) }}
    {{- if and (include "berth.isAutomatic" .) (not (hasKey .Values.network "routes")) }}
    {{- $_ := unset $ipam "routes" }}
    {{- end }}
    {{- if ne .Values.operator.cluster "default" }}
    {{- $_ := set $ipam "cluster" .Values.operator.cluster }}
    {{- end }}
    {{- if .Values.network.peerAnnotations }}
    {{- $_ := set $ipam "peer_annotations" true }}
    {{- end }}
    {{- $network := pick .Values.network "name" "chained" "masquerade" "mtu" "vxlanPort" }}
    {{- $_ := set $network "ipam" $ipam }}
    {{- $_ := set $network "choice" (include "berth.choice" . | fromJson | default nil) }}
    {{- with include "berth.policy" . }}
    {{- $_ := set $network "policy" . }}
    {{- end }}
    {{- toPrettyJson $network | nindent 4 }}
