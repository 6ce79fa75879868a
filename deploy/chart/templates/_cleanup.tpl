{{/* Takes the namespace, whether Helm runs the hooks, and the weight. Helm does not wait for the last pod, so the DaemonSet stays and deletes itself.
Argo CD waits until it is ready, and would create it again if it went earlier. */}}
{{- define "berth.cleanupMetadata" -}}
name: berth-cleanup
namespace: {{ index . 0 }}
labels: {berth.io/owned: "true"}
annotations:
  helm.sh/hook: post-delete
  helm.sh/hook-weight: {{ quote (index . 2) }}
  helm.sh/hook-delete-policy: before-hook-creation{{ if not (index . 1) }},hook-succeeded{{ end }}
{{- end }}

{{/* What a container needs for `berth-agent clean-up`. */}}
{{- define "berth.cleanupContainer" -}}
{{ include "berth.image" . }}
env:
  {{- include "berth.bpfDirVariable" . | nindent 2 }}
  - {name: BERTH_AGENT_CONFLIST, value: {{ printf "%s/%s" (.Values.network.confDir | default "/etc/cni/net.d") .Values.network.file | quote }}}
  - {name: BERTH_CNI_BIN_DIR, value: {{ .Values.network.binDir | default "/opt/cni/bin" | quote }}}
  - {name: BERTH_AGENT_INSTALLED_FILES, value: "true"}
securityContext: {privileged: true}
volumeMounts:
  {{- include "berth.runMounts" . | nindent 2 }}
  - {name: state, mountPath: /var/lib/berth-agent}
  - {name: sys-fs, mountPath: /host/sys/fs}
  - {name: cni-state, mountPath: /var/lib/cni}
{{- end }}

{{/* What a container needs for `berth-operator wait agent-end`. */}}
{{- define "berth.agentEndContainer" -}}
{{ include "berth.image" . }}
securityContext:
  {{- include "berth.confined" . | nindent 2 }}
volumeMounts:
  - {name: state, mountPath: /var/lib/berth-agent}
{{- end }}

{{/* An init container for hooks that were only rendered: kubectl may have applied them with the rest. */}}
{{- define "berth.uninstallGuard" -}}
- name: uninstall
  {{- include "berth.image" . | nindent 2 }}
  command: [berth-operator, wait, uninstall, {{ quote .Release.Namespace }}]
  {{- with include "berth.apiServerEnv" . }}
  env:
    {{- . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "berth.confined" . | nindent 4 }}
{{- end }}

{{/* The hooks that clean the nodes. Takes the root, the namespace, and whether Helm runs the hooks. */}}
{{- define "berth.cleanup" }}
{{- $namespace := index . 1 }}
{{- $isHelm := index . 2 }}
{{- with index . 0 }}
{{- if $isHelm -}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "berth.cleanupMetadata" (list $namespace $isHelm -1) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "berth.cleanupMetadata" (list $namespace $isHelm -1) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-cleanup], verbs: [get, delete]}
  # To make the DaemonSet their owner.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [berth-cleanup], verbs: [patch, delete]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [roles, rolebindings], resourceNames: [berth-cleanup], verbs: [patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "berth.cleanupMetadata" (list $namespace $isHelm -1) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-cleanup}
subjects:
  - {kind: ServiceAccount, name: berth-cleanup, namespace: {{ $namespace }}}
{{- end }}
---
# A pod is ready when no pod uses Berth on its node. The tunnel goes only with the DaemonSet, because other nodes' pods need it too.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "berth.cleanupMetadata" (list $namespace $isHelm 0) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "berth.labels" "cleanup" | nindent 6 }}
  template:
    metadata:
      {{- include "berth.metadata" (list "cleanup" .Values.agent.podLabels .Values.agent.podAnnotations) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      serviceAccountName: {{ ternary "berth-cleanup" "berth-uninstall" $isHelm }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      hostNetwork: true
      hostPID: true
      dnsPolicy: Default
      terminationGracePeriodSeconds: 120
      tolerations:
        - {operator: Exists}
      {{- with .Values.agent.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      affinity:
        {{- include "berth.affinity" .Values.agent.affinity | nindent 8 }}
      securityContext:
        runAsUser: 0
        {{- include "berth.seLinux" . | nindent 8 }}
      initContainers:
        {{- if not $isHelm }}
        {{- include "berth.uninstallGuard" . | nindent 8 }}
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          volumeMounts:
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
        {{- include "berth.prepareContainer" (list . $namespace) | nindent 8 }}
        # An agent that runs for longer belongs to a new install, and the stages then do nothing.
        - name: agent-end
          command: [berth-operator, wait, agent-end, --timeout-seconds=120]
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          {{- include "berth.agentEndContainer" . | nindent 10 }}
        - name: start
          command: [berth-agent, clean-up, --stage=start, --pod-count-file=/dev/termination-log]
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          {{- include "berth.cleanupContainer" . | nindent 10 }}
        - name: wait
          command: [berth-agent, clean-up, --stage=wait]
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          {{- include "berth.cleanupContainer" . | nindent 10 }}
        # A new install's agent ends the stage `wait` early, while pods may still use Berth. This container then keeps the pod
        # unready, so that the nodes whose agent has not started yet keep their tunnel. The new operator deletes the DaemonSet.
        - name: new-agent-end
          command: [berth-operator, wait, agent-end]
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          {{- include "berth.agentEndContainer" . | nindent 10 }}
      containers:
        - name: finish
          command: [berth-operator, wait, signal]
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          lifecycle:
            preStop: {exec: {command: [berth-agent, clean-up, --stage=finish]}}
          {{- include "berth.cleanupContainer" . | nindent 10 }}
        {{- if $isHelm }}
        - name: last-pod
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator, wait, last-pod]
          {{- include "berth.smallResources" (list . $namespace) | nindent 10 }}
          {{- with include "berth.apiServerEnv" . }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "berth.confined" . | nindent 12 }}
          volumeMounts:
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
      volumes:
        {{- include "berth.runVolumes" . | nindent 8 }}
        - {name: state, hostPath: {path: /var/lib/berth-agent, type: DirectoryOrCreate}}
        - {name: sys-fs, hostPath: {path: /sys/fs}}
        - {name: cni-state, hostPath: {path: /var/lib/cni, type: DirectoryOrCreate}}
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3607}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end }}
{{- end }}
