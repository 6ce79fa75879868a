{{/*
A CEL expression that is false if a policy's parameter may be left over from a deleted install.

Once the last binding for a kind of parameter is deleted, an API server keeps its last copies of that kind until it restarts
(kubernetes/kubernetes#130887). So a parameter counts only if it is at least as new as the changed object, or as the namespace of a new
object. The operator's annotation renews a ConfigMap that has outlived its StatefulSet.
*/}}
{{- define "berth.isParameterCurrent" -}}
[string(dyn(params).metadata.creationTimestamp), params.metadata.?annotations[?'berth.io/servers-created'].orValue('')].exists(time,
  time >= string((oldObject != null ? dyn(oldObject) : dyn(namespaceObject)).metadata.creationTimestamp))
{{- end }}
