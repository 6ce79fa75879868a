# On every node: the agent, which answers the plugin, and beside it the containers that get the node's certificate and install the plugin.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth-agent
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
---
# It asks for the certificate of its own node; the operator signs no other. Events say what is wrong with the node's network.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-agent
  labels: {berth.io/owned: "true"}
  annotations:
    {{- include "berth.versionAnnotation" . | nindent 4 }}
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create, get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  {{- if include "berth.nodesMayReadPods" . }}
  # A new pod's labels and annotations, where containerd cannot give them. A node can read any pod whose name it knows.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
  {{- end }}
  {{- if ne (include "berth.policy" .) "off" }}
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-agent
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-agent}
subjects:
  - {kind: ServiceAccount, name: berth-agent, namespace: {{ .Release.Namespace }}}
---
# Where the servers are, and whether a pod stops because Berth was deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-agent
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
  annotations:
    {{- include "berth.versionAnnotation" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-hosts]
    verbs: [list, watch]
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-agent], verbs: [get, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-agent
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-agent}
subjects:
  - {kind: ServiceAccount, name: berth-agent, namespace: {{ .Release.Namespace }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: berth-agent
  namespace: {{ .Release.Namespace }}
  {{- include "berth.workloadMetadata" (list . "agent") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "berth.labels" "agent" | nindent 6 }}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  template:
    metadata:
      {{- include "berth.metadata" (list "agent" .Values.agent.podLabels .Values.agent.podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: berth-agent
      # Only the two containers that speak with Kubernetes have a token.
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- include "berth.scheduling" (list .Values.agent "system-node-critical") | nindent 6 }}
      hostNetwork: true
      # It looks which sandboxes still live.
      hostPID: true
      dnsPolicy: Default
      enableServiceLinks: true
      terminationGracePeriodSeconds: 10
      tolerations:
        - {operator: Exists}
        {{- include "berth.versionToleration" . | nindent 8 }}
      affinity:
        {{- include "berth.affinity" .Values.agent.affinity | nindent 8 }}
      securityContext:
        {{- include "berth.seLinux" . | nindent 8 }}
      initContainers:
        {{- if include "berth.isAutomatic" . }}
        - name: survey
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator, survey]
          env:
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- include "berth.folderVariables" . | trim | nindent 12 }}
          {{- include "berth.smallResources" (list . .Release.Namespace) | nindent 10 }}
          securityContext: {runAsUser: 0, privileged: true}
        {{- end }}
        - name: certificate
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator, node, --certificate-only]
          env: &node
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: BERTH_TLS_CA
              value: /etc/berth/ca/client-ca.pem
            - name: BERTH_TLS_CERT
              value: /var/lib/berth-agent/tls/node.pem
            - name: BERTH_TLS_KEY
              value: /var/lib/berth-agent/tls/node.key
            - name: BERTH_HOSTS_FILE
              value: /var/lib/berth-agent/hosts
            - name: BERTH_POD_SOURCE
              value: {{ include "berth.podSource" . }}
            {{- include "berth.apiServerEnv" . | nindent 12 }}
            {{- include "berth.besideVariable" . | trim | nindent 12 }}
            - name: BERTH_CLUSTER
              value: {{ quote .Values.operator.cluster }}
            - name: BERTH_LOG_FORMAT
              value: json
          {{- include "berth.smallResources" (list . .Release.Namespace) | nindent 10 }}
          securityContext:
            runAsUser: 0
            {{- include "berth.confined" . | nindent 12 }}
          volumeMounts:
            - {name: ca, mountPath: /etc/berth/ca, readOnly: true}
            - {name: state, mountPath: /var/lib/berth-agent}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- include "berth.prepareContainer" (list . .Release.Namespace) | nindent 8 }}
          env:
            {{- include "berth.decisionVariable" . | trim | nindent 12 }}
            {{- include "berth.dataPathVariables" . | nindent 12 }}
      containers:
        - name: agent
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator, run-agent]
          env:
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: BERTH_ENDPOINTS
              value: {{ include "berth.endpoints" . | quote }}
            - name: BERTH_HOSTS_FILE
              value: /var/lib/berth-agent/hosts
            - name: BERTH_TLS_CA
              value: /etc/berth/ca/client-ca.pem
            - name: BERTH_TLS_CERT
              value: /var/lib/berth-agent/tls/node.pem
            - name: BERTH_TLS_KEY
              value: /var/lib/berth-agent/tls/node.key
            - name: BERTH_LOG_FORMAT
              value: json
            {{- if include "berth.usesNodeAddress" . }}
            - name: BERTH_AGENT_NODE_IPS
              valueFrom: {fieldRef: {fieldPath: status.hostIPs}}
            {{- end }}
            - name: BERTH_AGENT_API_SERVICE_IP
              value: $(KUBERNETES_SERVICE_HOST)
            - name: BERTH_AGENT_OVERLAY_NETWORKS
              value: {{ quote .Values.network.name }}
            {{- with (.Values.network.bgp).routeTable }}
            - name: BERTH_AGENT_BGP_ROUTE_TABLE
              value: {{ int . | quote }}
            {{- end }}
            {{- if eq (toString .Values.network.probeAnnounced) "false" }}
            - name: BERTH_AGENT_PROBE_ANNOUNCED
              value: "false"
            {{- end }}
            {{- if .Values.network.vxlanPort }}
            - name: BERTH_AGENT_VXLAN_PORT
              value: {{ int .Values.network.vxlanPort | quote }}
            {{- else if not (contains "BERTH_AGENT_VXLAN_PORT" (toJson .Values.agent.extraEnv)) }}
            - name: BERTH_AGENT_VXLAN_PORT
              valueFrom: {configMapKeyRef: {name: berth-node, key: BERTH_AGENT_VXLAN_PORT, optional: true}}
            {{- end }}
            {{- range list "BERTH_AGENT_OVERLAY" "BERTH_AGENT_POD_CIDRS" "BERTH_AGENT_UPLINK" "BERTH_AGENT_SECONDARY_ONLY" }}
            {{- include "berth.agentVariable" (list $ .) | trim | nindent 12 }}
            {{- end }}
            {{- include "berth.besideVariable" . | trim | nindent 12 }}
            {{- include "berth.policyVariable" . | nindent 12 }}
            {{- include "berth.flowsVariables" . | nindent 12 }}
            {{- include "berth.dataPathVariables" . | nindent 12 }}
            {{- if ne (include "berth.replaceKubeProxy" .) "auto" }}
            - name: BERTH_AGENT_REPLACE_KUBE_PROXY
              value: {{ include "berth.replaceKubeProxy" . | quote }}
            {{- end }}
            {{- include "berth.bpfDirVariable" . | nindent 12 }}
            - name: BERTH_AGENT_CGROUP
              value: {{ include "berth.cgroup" . | quote }}
            {{- if include "berth.findsCgroup" . }}
            - name: BERTH_AGENT_FIND_CGROUP
              value: "true"
            {{- end }}
            {{- if .Values.agent.eniConfig }}
            - name: BERTH_AGENT_ENI_CONFIG
              value: /etc/berth/eni-config
            {{- end }}
            {{- with include "berth.tracingEnv" . | trim }}
            {{- nindent 12 . }}
            {{- end }}
            {{- include "berth.extraEnv" .Values.agent.extraEnv | trim | nindent 12 }}
            {{- if .Values.metrics.enabled }}
            - name: BERTH_AGENT_LISTEN
              value: 0.0.0.0:7404
            - name: BERTH_AGENT_INSECURE_LISTEN
              value: "true"
          ports:
            - {name: metrics, containerPort: 7404}
            {{- end }}
          {{- include "berth.resources" (list .Values.agent.resources .Release.Namespace "1") | nindent 10 }}
          # It enters pods' network namespaces, and loads eBPF programs.
          securityContext:
            runAsUser: 0
            privileged: true
          volumeMounts:
            {{- include "berth.runMounts" . | nindent 12 }}
            - {name: sys-fs, mountPath: /host/sys/fs}
            # Whether the node has Terway, and which pods that has set up.
            - {name: cni-state, mountPath: /var/lib/cni, readOnly: true}
            # For machine-id. Some nodes have none, and a missing file cannot be mounted.
            - {name: etc, mountPath: /host/etc, readOnly: true}
            - {name: ca, mountPath: /etc/berth/ca, readOnly: true}
            - {name: state, mountPath: /var/lib/berth-agent}
            {{- if .Values.agent.eniConfig }}
            - {name: eni-config, mountPath: /etc/berth/eni-config, readOnly: true}
            {{- end }}
            {{- include "berth.items" .Values.agent.extraVolumeMounts | trim | nindent 12 }}
        - name: node
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator, node]
          env: *node
          {{- include "berth.smallResources" (list . .Release.Namespace) | nindent 10 }}
          securityContext:
            runAsUser: 0
            {{- include "berth.confined" . | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /run/berth}
            - {name: ca, mountPath: /etc/berth/ca, readOnly: true}
            - {name: state, mountPath: /var/lib/berth-agent}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        # It asks the runtime for new pods' labels and for its CNI folders, and writes there. So it has the node's root, and no token.
        - name: install
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator, install]
          env:
            - name: BERTH_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- if not .Values.server.storageClass }}
            - name: BERTH_VOLUMES
              value: {{ quote .Values.server.hostPath }}
            {{- end }}
            - name: BERTH_CONFLIST
              value: /etc/berth/network/{{ .Values.network.file }}
            {{- range list "BERTH_AGENT_OVERLAY" "BERTH_AGENT_SECONDARY_ONLY" }}
            {{- include "berth.agentVariable" (list $ .) | trim | nindent 12 }}
            {{- end }}
            {{- include "berth.besideVariable" . | trim | nindent 12 }}
            {{- include "berth.folderVariables" . | trim | nindent 12 }}
            - name: BERTH_CLUSTER
              value: {{ quote .Values.operator.cluster }}
            - name: BERTH_LOG_FORMAT
              value: json
          {{- include "berth.smallResources" (list . .Release.Namespace) | nindent 10 }}
          securityContext: {runAsUser: 0, privileged: true}
          volumeMounts:
            - {name: network, mountPath: /etc/berth/network, readOnly: true}
      volumes:
        {{- include "berth.runVolumes" . | nindent 8 }}
        - {name: sys-fs, hostPath: {path: /sys/fs}}
        - {name: socket, hostPath: {path: /run/berth, type: DirectoryOrCreate}}
        - {name: cni-state, hostPath: {path: /var/lib/cni, type: DirectoryOrCreate}}
        - {name: etc, hostPath: {path: /etc}}
        - {name: state, hostPath: {path: /var/lib/berth-agent, type: DirectoryOrCreate}}
        # The operator makes it. In an upgrade the agent need not wait for that: the node has its configuration.
        - {name: network, configMap: {name: berth-node, optional: true, items: [{key: conflist, path: {{ .Values.network.file }}}]}}
        {{- with .Values.agent.eniConfig }}
        - {name: eni-config, configMap: {name: {{ quote . }}}}
        {{- end }}
        # The operator makes it.
        - {name: ca, configMap: {name: berth-ca}}
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3607}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- include "berth.items" .Values.agent.extraVolumes | trim | nindent 8 }}
