{{/* The highest cluster version that this release supports. It must equal `supported_versions()` in the crate berth-domain. */}}
{{- define "berth.maxClusterVersion" -}}
13
{{- end }}

{{/* The highest cluster version that each release supports, as JSON. Add a release when the next one begins. */}}
{{- define "berth.clusterVersions" -}}
{{- $all := dict "0.1" 4 "0.2" 5 "0.3" 6 "0.4" 7 "0.5" 8 "0.6" 9 "0.7" 10 "0.8" 11 "0.9" 12 }}
{{- toJson (set $all (regexFind "^[0-9]+[.][0-9]+" .Chart.AppVersion) (include "berth.maxClusterVersion" . | int)) }}
{{- end }}

{{/* Tells the policy in version.yaml which cluster versions an object's chart supports. */}}
{{- define "berth.versionAnnotation" -}}
berth.io/max-cluster-version: {{ include "berth.maxClusterVersion" . | quote }}
{{- end }}

{{/*
Lets that policy notice when Helm 3 repeats a refused rollback to a release before 0.9.0. Helm 3 then sets the older image, but removes
no annotation. It does replace the list of tolerations as a whole, so this one goes. No node has such a taint.
*/}}
{{- define "berth.versionToleration" -}}
- {key: berth.io/rollback-guard, operator: Exists, effect: NoSchedule}
{{- end }}
