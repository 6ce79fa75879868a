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

{{/* Fails if the running servers come from a chart before 0.9.0. Such a chart states no cluster version. */}}
{{- define "berth.checkUpgrade" }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "berth" }}
  {{- if not (dig "spec" "template" "metadata" "annotations" "berth.io/max-cluster-version" "" .) }}
    {{- fail "this cluster runs a release of Berth before 0.9.0; upgrade to 0.9.0 first, then to this release" }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
The policy that 0.9.0 has installed takes the removal of this toleration for a rollback, and would refuse the upgrade.
No node has such a taint. The toleration can go once 0.9.0 can no longer upgrade directly.
*/}}
{{- define "berth.versionToleration" -}}
- {key: berth.io/rollback-guard, operator: Exists, effect: NoSchedule}
{{- end }}
