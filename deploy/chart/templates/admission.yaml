{{- /*
Kubernetes accepts a DaemonSet whose pods Pod Security forbids, so Helm would report success. A cluster's default level cannot be read;
the nodes show whether it is one of the distributions that set one. `helm template` sees nothing of this.
*/}}
{{- $namespace := .Release.Namespace }}
{{- $label := "pod-security.kubernetes.io/enforce" }}
{{- $existing := lookup "v1" "Namespace" "" $namespace }}
{{- $level := dig "metadata" "labels" $label "" $existing }}
{{- $cause := "" }}
{{- if has $level (list "baseline" "restricted") }}
  {{- $cause = printf "the namespace %s has the Pod Security level %s" $namespace $level }}
{{- else if and (not $level) .Release.IsInstall (ne $namespace "kube-system") }}
  {{- range (lookup "v1" "Node" "" "").items }}
    {{- if hasPrefix "Talos" (dig "status" "nodeInfo" "osImage" "" .) }}
      {{- $cause = "Talos gives namespaces the Pod Security level baseline" }}
    {{- else if contains `"--profile","cis` (dig "metadata" "annotations" "rke2.io/node-args" "" .) }}
      {{- $cause = "RKE2's CIS profile gives namespaces the Pod Security level restricted" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with $cause }}
  {{- $create := empty $existing | ternary (printf "kubectl create namespace %s && " $namespace) "" }}
  {{- fail (printf "%s, but Berth's pods need hostNetwork and hostPath volumes. Run this, and try again: %skubectl label --overwrite namespace %s %s=privileged" . $create $namespace $label) }}
{{- end }}
# Some clusters, such as GKE's, admit pods of the critical priority classes only where a quota covers them. It is not meant to limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: berth-critical-pods
  namespace: {{ $namespace }}
  labels: {berth.io/owned: "true"}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
