{{/* The values that describe the servers' volumes, as "CLASS SIZE FOLDER". The policy in storage.yaml reads this from the workloads. */}}
{{- define "berth.storage" -}}
{{- $server := .Values.server }}
{{- $size := include "berth.string" $server.size | trimAll "\"" | trim }}
{{- printf "%s %s %s" ($server.storageClass | default "berth") $size (empty $server.storageClass | ternary $server.hostPath "-") }}
{{- end }}

{{/* Converts a Kubernetes quantity to bytes, so that 1Gi equals 1024Mi. */}}
{{- define "berth.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- $unit := regexFind "[A-Za-z]+$" . }}
{{- mulf (trimSuffix $unit . | float64) (get $units $unit | default 1) | ceil | int64 }}
{{- end }}

{{/* Takes the namespace and the new size. */}}
{{- define "berth.resizeSteps" -}}
{{- $kubectl := printf "kubectl --namespace %s" (first .) -}}
Set it back, or take these steps, which keep the data: (1) only to grow the volumes of a server.storageClass that allows expansion, run `{{ $kubectl }} get persistentvolumeclaims --selector app.kubernetes.io/name=berth,app.kubernetes.io/component=server --output name | xargs {{ $kubectl }} patch --patch '{"spec":{"resources":{"requests":{"storage":"{{ last . }}"}}}}'`; (2) run `{{ $kubectl }} delete statefulset berth --cascade=orphan`, which leaves the servers running; (3) repeat this upgrade. Without server.storageClass, the size limits nothing
{{- end }}

{{/* Takes the namespace. */}}
{{- define "berth.moveSteps" -}}
{{- $kubectl := printf "kubectl --namespace %s" . -}}
Set it back, or move the data by a backup, during which static pods cannot start: (1) with the old value, set backup.s3 or backup.claim, and wait until `kubectl berth restore --plan` lists a backup there; (2) run `{{ $kubectl }} delete statefulset berth` and `{{ $kubectl }} delete --ignore-not-found persistentvolumeclaim data-berth-0 data-berth-1 data-berth-2`; (3) repeat this upgrade; (4) run `kubectl berth restore`. If Berth has never worked here, skip steps 1 and 4
{{- end }}

{{/* Fails if the values differ from the existing volumes. Helm would otherwise change the other objects before Kubernetes refuses. */}}
{{- define "berth.checkStorage" }}
{{- $namespace := .Release.Namespace }}
{{- $wanted := include "berth.storage" . | splitn " " 3 }}
{{- $steps := include "berth.moveSteps" $namespace }}
{{- with lookup "apps/v1" "StatefulSet" $namespace "berth" }}
  {{- $claim := (first .spec.volumeClaimTemplates).spec }}
  {{- if ne $claim.storageClassName $wanted._0 }}
    {{- $before := eq $claim.storageClassName "berth" | ternary "" $claim.storageClassName }}
    {{- fail (printf "server.storageClass was %q, and an upgrade cannot change it. %s" $before $steps) }}
  {{- end }}
  {{- range .spec.template.spec.volumes }}
    {{- if and (eq .name "berth-volumes") (ne (.hostPath).path $wanted._2) }}
      {{- fail (printf "server.hostPath was %s, and an upgrade cannot change it. %s" .hostPath.path $steps) }}
    {{- end }}
  {{- end }}
  {{- $size := toString $claim.resources.requests.storage }}
  {{- if ne (include "berth.bytes" $size) (include "berth.bytes" $wanted._1) }}
    {{- fail (printf "server.size was %s, and an upgrade cannot change it. %s" $size (include "berth.resizeSteps" (list $namespace $wanted._1))) }}
  {{- end }}
{{- else }}
  {{- /* The claims outlive an uninstall. The servers are root only with the class berth, so they cannot change between it and another. */}}
  {{- range until (int $.Values.replicas) }}
    {{- $class := dig "spec" "storageClassName" $wanted._0 (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-berth-%d" .)) }}
    {{- if ne (eq $class "berth") (eq $wanted._0 "berth") }}
      {{- $before := eq $class "berth" | ternary "" $class }}
      {{- fail (printf "server.storageClass was %q in an earlier install, whose claim data-berth-%d still exists. %s" $before . $steps) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
