{{/* Takes the root and a component's name. The policies in members.yaml and storage.yaml read these annotations of the component's workload. */}}
{{- define "berth.workloadMetadata" -}}
{{- $root := first . }}
{{- $values := get $root.Values (last .) }}
{{- $own := dict "berth.io/replicas" $root.Values.replicas "berth.io/storage" (include "berth.storage" $root) }}
{{- if and (eq (last .) "server") (include "berth.followsNodes" $root) }}
  {{- $_ := set $own "berth.io/follows-nodes" (include "berth.followsNodes" $root) }}
{{- end }}
{{- $labels := merge (dict "berth.io/owned" "true") ($values.labels | default dict) }}
{{- include "berth.metadata" (list (last .) $labels (merge $own ($values.annotations | default dict))) }}
{{- end }}

{{/*
Whether the operator sets the StatefulSet's size, so that a small cluster has no Pending servers for `helm --wait` to wait for.
Dropping the field `replicas` resets it to 1, so "true" begins only where no second server runs, and then stays.
A cluster that has lost nodes gets "after-shrinking", with which the field repeats the present size.
*/}}
{{- define "berth.followsNodes" -}}
{{- $namespace := .Release.Namespace }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace "berth" }}
{{- $areMembersKnown := or $set (lookup "v1" "ConfigMap" $namespace "berth-members") (not (lookup "v1" "ConfigMap" $namespace "berth-cluster")) }}
{{- $before := dig "metadata" "annotations" "berth.io/follows-nodes" "" $set }}
{{- $size := dig "spec" "replicas" 1 $set | int }}
{{- if or (eq $before "true") (and $before (ne $size (int .Values.replicas))) }}
{{- $before }}
{{- else if and $areMembersKnown (gt (int .Values.replicas) 1) (or (eq $size 1) (lt (dig "status" "readyReplicas" 0 $set | int) $size)) }}
  {{- if has ((lookup "v1" "Node" "" "").items | default list | len) (list 1 2) }}
{{- eq $size 1 | ternary "true" "after-shrinking" }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "berth.shrinkSteps" -}}
Keep replicas=3, which works on any number of nodes. To go to one server: (1) see `kubectl berth member list`; berth-0 must run, and if it is a learner, run `kubectl berth member promote berth-0`; (2) run `kubectl berth member remove NAME-OR-ID` for each other member, silent ones first; (3) ten seconds later, set replicas=1; (4) run `kubectl --namespace {{ .Release.Namespace }} delete --ignore-not-found persistentvolumeclaim data-berth-1 data-berth-2`. If all servers' data are gone, delete the ConfigMap berth-members instead
{{- end }}

{{/* Takes the user's affinity. Unless it has preferences of its own, servers prefer control-plane nodes and avoid spot nodes. */}}
{{- define "berth.lastingNodes" -}}
{{- $affinity := deepCopy (. | default dict) }}
{{- $nodes := $affinity.nodeAffinity | default dict }}
{{- $key := "preferredDuringSchedulingIgnoredDuringExecution" }}
{{- if not (hasKey $nodes $key) }}
  {{- $_ := set $nodes $key (include "berth.nodePreferences" . | fromYamlArray) }}
{{- end }}
{{- toYaml (set $affinity "nodeAffinity" $nodes) }}
{{- end }}

{{- define "berth.nodePreferences" -}}
- weight: 50
  preference:
    matchExpressions:
      - {key: node-role.kubernetes.io/control-plane, operator: Exists}
- weight: 100
  preference:
    matchExpressions:
      - {key: karpenter.sh/capacity-type, operator: NotIn, values: [spot]}
      - {key: eks.amazonaws.com/capacityType, operator: NotIn, values: [SPOT]}
      - {key: cloud.google.com/gke-spot, operator: NotIn, values: ["true"]}
      - {key: cloud.google.com/gke-preemptible, operator: NotIn, values: ["true"]}
      - {key: kubernetes.azure.com/scalesetpriority, operator: NotIn, values: [spot]}
      - {key: node.alibabacloud.com/spot-strategy, operator: NotIn, values: [SpotAsPriceGo, SpotWithPriceLimit]}
{{- end }}
