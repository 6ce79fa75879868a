{{/* Takes the root and the namespace. An init container for pods with berth.runMounts. A runtime refuses those unless the node's mounts are shared. */}}
{{- define "berth.prepareContainer" -}}
- name: prepare
  {{- include "berth.image" (first .) | nindent 2 }}
  command: [berth-operator, prepare-node]
  {{- include "berth.smallResources" . | nindent 2 }}
  securityContext: {runAsUser: 0, privileged: true}
{{- end }}

{{/*
Runtimes keep pods' namespaces in /var/run/netns, and name them by either path. On a node /var/run may be a file system of its own,
while in the image it may be a link to /run. So only that folder comes from the node's /var/run.
*/}}
{{- define "berth.runMounts" -}}
- {name: run, mountPath: /run, mountPropagation: HostToContainer}
- {name: run, mountPath: /var/run, mountPropagation: HostToContainer}
- {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
- {name: netns, mountPath: /var/run/netns, mountPropagation: HostToContainer}
{{- end }}

{{- define "berth.runVolumes" -}}
- {name: run, hostPath: {path: /run}}
- {name: netns, hostPath: {path: /var/run/netns, type: DirectoryOrCreate}}
{{- end }}

{{/* The CNI folders that the values name, besides the runtime's own. */}}
{{- define "berth.folderVariables" }}
{{- with .Values.network.binDir }}
- {name: BERTH_CNI_BIN_DIR, value: {{ quote . }}}
{{- end }}
{{- with .Values.network.confDir }}
- {name: BERTH_CNI_CONF_DIR, value: {{ quote . }}}
{{- end }}
{{- end }}
