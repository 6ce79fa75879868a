{{/*
Where a node reads a new pod's labels: "runtime" or "api-server". The API server cannot limit a token to one node's pods, so it is used
only if the values say so, or if Helm sees a node whose runtime cannot answer. containerd can since 1.6.9.
*/}}
{{- define "berth.podSource" -}}
{{- $source := "runtime" }}
{{- range (lookup "v1" "Node" "" "").items }}
  {{- $runtime := dig "status" "nodeInfo" "containerRuntimeVersion" "" . }}
  {{- $hasAgent := and (ne (dig "metadata" "labels" "type" "" .) "virtual-kubelet") (ne (dig "metadata" "labels" "kubernetes.io/os" "" .) "windows") }}
  {{- if and $hasAgent (regexMatch "^(cri-o://|docker://|containerd://v?1[.]([0-5][.]|6[.][0-8]($|[^0-9])))" $runtime) }}
    {{- $source = "api-server" }}
  {{- end }}
{{- end }}
{{- .Values.agent.podSource | default $source }}
{{- end }}

{{/*
Not empty if the nodes' tokens may read pods. Under Multus, a node that cannot read a pod's annotations gives it the other network. So
there the right stays for the upgrade that replaces the agents which still need it. Argo CD cannot see the agents, so the right stays
until the values name the source.
*/}}
{{- define "berth.nodesMayReadPods" -}}
{{- $mayBeBeside := or (include "berth.effectiveBeside" .) (include "berth.isAutomatic" .) }}
{{- if eq (include "berth.podSource" .) "api-server" }}
  {{- if or (ne (include "berth.policy" .) "off") $mayBeBeside }}true{{ end }}
{{- else if and $mayBeBeside (.Capabilities.APIVersions.Has "k8s.cni.cncf.io/v1") }}
  {{- with lookup "apps/v1" "DaemonSet" .Release.Namespace "berth-agent" }}
    {{- if not (contains `{"name":"BERTH_POD_SOURCE","value":"runtime"}` (toJson .spec.template)) }}true{{ end }}
  {{- else }}
    {{- if not (or .Values.agent.podSource (lookup "v1" "Namespace" "" "kube-system")) }}true{{ end }}
  {{- end }}
{{- end }}
{{- end }}
