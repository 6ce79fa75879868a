{{/*
The values that `server`, `agent` and `operator` all have. With `helm upgrade --reuse-values` any of them may be absent.
*/}}

{{/* Takes a component's name, and the user's labels and annotations. */}}
{{- define "berth.metadata" -}}
{{- $component := index . 0 -}}
labels:
  {{- include "berth.labels" $component | nindent 2 }}
  {{- range $key, $value := index . 1 }}
  {{- if has $key (list "app.kubernetes.io/name" "app.kubernetes.io/component") }}
  {{- fail (printf "%s: the label %s is reserved for Berth's own selectors; choose another key" $component $key) }}
  {{- end }}
  {{ quote $key }}: {{ include "berth.string" $value }}
  {{- end }}
annotations:
  {{- include "berth.versionAnnotation" . | nindent 2 }}
  {{- range $key, $value := index . 2 }}
  {{ quote $key }}: {{ include "berth.string" $value }}
  {{- end }}
{{- end }}

{{/* Takes a component's values, and its default priority class. */}}
{{- define "berth.scheduling" -}}
priorityClassName: {{ (first .).priorityClassName | default (last .) | quote }}
{{- with (first .).nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the user's affinity, and keeps its pods off virtual and Windows nodes. Terms are alternatives, so each gets the requirements.
An empty one matches no node, and stays so. */}}
{{- define "berth.affinity" -}}
{{- $own := list (dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet")) (dict "key" "kubernetes.io/os" "operator" "NotIn" "values" (list "windows")) }}
{{- $affinity := deepCopy (. | default dict) }}
{{- $nodes := $affinity.nodeAffinity | default dict }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $required := get $nodes $key | default dict }}
{{- range $required.nodeSelectorTerms }}
  {{- if or .matchExpressions .matchFields }}
    {{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $own) }}
  {{- end }}
{{- else }}
  {{- $_ := set $required "nodeSelectorTerms" (list (dict "matchExpressions" $own)) }}
{{- end }}
{{- toYaml (set $affinity "nodeAffinity" (set $nodes $key $required)) }}
{{- end }}

{{/* Takes a component's name and the user's affinity. Its pods use their nodes' ports, so two never share a node. */}}
{{- define "berth.affinityApart" -}}
{{- $affinity := deepCopy (last . | default dict) }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $_ := set $anti $key (prepend (get $anti $key | default list) (include "berth.apart" (first .) | fromYaml)) }}
{{- include "berth.affinity" (set $affinity "podAntiAffinity" $anti) }}
{{- end }}

{{/* The user's items of a list, to follow the chart's own. */}}
{{- define "berth.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The same for variables, whose values people also write as numbers and booleans. */}}
{{- define "berth.extraEnv" -}}
{{- range . }}
{{- if hasKey . "value" }}
- {name: {{ quote .name }}, value: {{ include "berth.string" .value }}}
{{- else }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Under SELinux an ordinary container may not write a node's folders. Nodes without SELinux ignore this. */}}
{{- define "berth.seLinux" -}}
seLinuxOptions: {{ .Values.seLinuxOptions | default (dict "type" "spc_t" "level" "s0") | toJson }}
{{- end }}

{{/*
Takes a container's resources, its namespace, and a limit of processor time. A ResourceQuota with limits.cpu refuses containers without
one, unless a LimitRange has a default. Only then do they get this one, or their request if that is a core or more.
*/}}
{{- define "berth.resources" -}}
{{- $resources := deepCopy (first . | default dict) }}
{{- $isNeeded := false }}
{{- range (lookup "v1" "ResourceQuota" (index . 1) "").items }}
  {{- $isNeeded = or $isNeeded (hasKey (.spec.hard | default dict) "limits.cpu") }}
{{- end }}
{{- if $isNeeded }}
  {{- range (lookup "v1" "LimitRange" (index . 1) "").items }}
    {{- range .spec.limits }}
      {{- $isNeeded = and $isNeeded (not (.default).cpu) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $isNeeded }}
  {{- $request := dig "requests" "cpu" "0" $resources | toString }}
  {{- $limit := regexMatch "^([0-9]{1,3}m|0([.][0-9]+)?)$" $request | ternary (last .) $request }}
  {{- $resources = mergeOverwrite (dict "limits" (dict "cpu" $limit)) $resources }}
{{- end -}}
resources: {{ toJson $resources }}
{{- end }}

{{/* Takes the root and the namespace of a small container. If the values limit the agent's processor time, its own is limited too. */}}
{{- define "berth.smallResources" -}}
{{- $limits := dict "memory" "128Mi" }}
{{- if (((first .).Values.agent.resources).limits).cpu }}
  {{- $_ := set $limits "cpu" "200m" }}
{{- end }}
{{- include "berth.resources" (list (dict "requests" (dict "cpu" "5m" "memory" "16Mi") "limits" $limits) (last .) "200m") }}
{{- end }}
