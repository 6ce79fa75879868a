# It tells Berth about nodes, pods and workloads, is the certificate authority, applies the configuration objects, and makes the servers' volumes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth-operator
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-operator
  labels: {berth.io/owned: "true"}
  annotations:
    {{- include "berth.versionAnnotation" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes, namespaces, pods]
    verbs: [list, watch]
  # To remove moved addresses from old pods. An admission policy refuses any other change.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [get, patch]
  {{- $evictsEarlyPods := ne (toString .Values.operator.evictEarlyPods) "false" }}
  {{- if $evictsEarlyPods }}
  # To replace a pod that started too early to get its static address.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  {{- end }}
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
  # No subnet may hold the API server's addresses.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [kubernetes]
    verbs: [get]
  # Kubelets report the pods that get no network.
  - apiGroups: [""]
    resources: [events]
    verbs: [watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # A first install reads the other network's ranges and settings.
  - {apiGroups: [crd.projectcalico.org, projectcalico.org], resources: [ippools, felixconfigurations], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [cilium-config], verbs: [get]}
  # `check` names the webhooks that would keep Berth from starting.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations], verbs: [list]}
  # Their Services, and that of the traces' collector.
  - {apiGroups: [""], resources: [services], verbs: [get]}
  # These policies stop covering a pod that moves to Berth, so `check` warns if there are any.
  - {apiGroups: [crd.projectcalico.org, projectcalico.org], resources: [networkpolicies, globalnetworkpolicies], verbs: [list]}
  - {apiGroups: [cilium.io], resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies], verbs: [list]}
  - {apiGroups: [policy.networking.k8s.io], resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies], verbs: [list]}
  {{- /* The recorded network does not count, or an upgrade with the same values would change the role. */}}
  {{- $isUndecided := not (include "berth.choice" . | fromJson) }}
  {{- if or $isUndecided (include "berth.needsServices" .) }}
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  {{- end }}
  - apiGroups: [apps]
    resources: [statefulsets, deployments, daemonsets]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [list, watch]
  - apiGroups: [argoproj.io]
    resources: [rollouts]
    verbs: [list, watch]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [list, watch]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/approval, certificatesigningrequests/status]
    verbs: [update]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [berth.io/client]
    verbs: [approve, sign]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [berth.io]
    resources: [vswitches, ipclaims, ipclaimtemplates, ipquotas, nodepools, podnetworkings, bgppeers]
    verbs: [list, watch, patch]
  - apiGroups: [berth.io]
    resources: [vswitches/status, ipclaims/status, ipclaimtemplates/status, ipquotas/status, nodepools/status, podnetworkings/status, bgppeers/status]
    verbs: [update]
  # The subnets and pools of the values.
  - apiGroups: [berth.io]
    resources: [vswitches{{ if (.Values.cloud).vSwitches }}, nodepools{{ end }}]
    verbs: [get, create]
  - apiGroups: [berth.io]
    resources: [vswitches]
    verbs: [delete]
  # Copies of Terway's rules, and the generated claims.
  - apiGroups: [berth.io]
    resources: [podnetworkings, ipclaims]
    verbs: [create, delete]
  - apiGroups: [network.alibabacloud.com]
    resources: [podnetworkings]
    verbs: [list, watch]
  # An object that goes with its definition leaves Berth as it is.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - vswitches.berth.io
      - ipclaims.berth.io
      - ipclaimtemplates.berth.io
      - ipquotas.berth.io
      - nodepools.berth.io
      - podnetworkings.berth.io
      - bgppeers.berth.io
      - podnetworkings.network.alibabacloud.com
    verbs: [get]
  # Virtual machines keep their addresses. A cluster need not have these kinds.
  - apiGroups: [kubevirt.io]
    resources: [virtualmachines, virtualmachineinstances, virtualmachineinstancemigrations]
    verbs: [list, watch]
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims]
    verbs: [list, watch]
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims/status]
    verbs: [update]
  # The hooks that an earlier uninstall has left, in any namespace.
  - {apiGroups: [batch], resources: [jobs], resourceNames: [berth-uninstall], verbs: [delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [berth-cleanup], verbs: [delete]}
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [berth-cleanup, berth-uninstall], verbs: [list, delete]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [roles, rolebindings], resourceNames: [berth-cleanup], verbs: [list, delete]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings], resourceNames: [berth-uninstall], verbs: [list, delete]}
  # On which node a server's volume is, and whether an earlier installation has left one.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list]
  {{- if not .Values.server.storageClass }}
  # An admission policy refuses the deletion of any but a server's released volume.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [create, delete]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-operator
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: berth-operator}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: {{ .Release.Namespace }}}
---
# Kubernetes cannot restrict "create" to names. The role names all three servers, because some may outlast a lower `replicas`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-operator
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
  annotations:
    {{- include "berth.versionAnnotation" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [berth-operator]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - berth-authority
      {{- range until 3 }}
      - berth-member-{{ . }}
      {{- end }}
      {{- range include "berth.copyParts" . | trim | splitList " " }}
      - berth-copy-{{ . }}
      {{- end }}
    verbs: [get, update]
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-copy, berth-disks], verbs: [get, update]}
  # The cluster version, for the policy that refuses a late rollback.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-version], verbs: [get, update]}
  # A rebuild's lock, the nodes' objections to it, and their folders.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [berth-rebuild], verbs: [get, update, delete]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [get, list]}
  # One operator must stay while a drain waits for it.
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [create]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [berth-operator], verbs: [get, delete]}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-ca, berth-members, berth-node]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-cluster, berth-decision, berth-network]
    verbs: [get]
  {{- if include "berth.isAutomatic" . }}
  # To let waiting agents look at their nodes again, while another network is starting.
  - {apiGroups: [""], resources: [pods], verbs: [deletecollection]}
  {{- end }}
  {{- if include "berth.hasCloud" . }}
  # To note whether ENIs are left, for the warning of helm uninstall.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-cluster]
    verbs: [patch]
  {{- end }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [berth-hosts]
    verbs: [get, list, watch, update]
  # To move a server to another node, and to tell servers at once that berth-hosts has changed.
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range until 3 }}
      - berth-{{ . }}
      {{- end }}
    verbs: [patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range until 3 }}
      - data-berth-{{ . }}
      {{- end }}
    verbs: [get, delete]
  # To add servers and a second operator as nodes come.
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [berth]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [deployments/scale]
    resourceNames: [berth-operator]
    verbs: [get, patch]
  # Only as a dry run: before Kubernetes 1.33, a refused Service is the one way to learn the Service CIDRs.
  - apiGroups: [""]
    resources: [services]
    verbs: [create]
  # Those that BGPPeer objects and operator.authoritySecrets name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
  - apiGroups: [""]
    resources: [services]
    resourceNames:
      - berth
      {{- range until 3 }}
      - berth-{{ . }}
      {{- end }}
    verbs: [get]
  {{- if not .Values.server.storageClass }}
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  # To start a server on the node that has its data, before a spare server takes it.
  - {apiGroups: [""], resources: [pods/binding], resourceNames: [berth-0, berth-1, berth-2], verbs: [create]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-operator
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: berth-operator}
subjects:
  - {kind: ServiceAccount, name: berth-operator, namespace: {{ .Release.Namespace }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: berth-operator
  namespace: {{ .Release.Namespace }}
  {{- include "berth.workloadMetadata" (list . "operator") | nindent 2 }}
spec:
  # The operator sets its own replicas: a second pod without a node would block every rollout.
  # The old pod has to go first: there may be no free node for one more.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels:
      {{- include "berth.labels" "operator" | nindent 6 }}
  template:
    metadata:
      {{- /* A kubelet would bring changed pools and subnets only after a minute or two. */}}
      {{- $hashes := dict }}
      {{- if (.Values.cloud).vSwitches }}
        {{- $hashes = dict "berth.io/config" (include "berth.pools" . | sha256sum | trunc 16) }}
      {{- end }}
      {{- with include "berth.outside" . }}
        {{- $_ := set $hashes "berth.io/config" (print (get $hashes "berth.io/config") . | sha256sum | trunc 16) }}
      {{- end }}
      {{- include "berth.metadata" (list "operator" .Values.operator.podLabels (merge $hashes (.Values.operator.podAnnotations | default dict))) | nindent 6 }}
    spec:
      serviceAccountName: berth-operator
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- include "berth.scheduling" (list .Values.operator "system-cluster-critical") | nindent 6 }}
      # Pods wait for what it tells, so it must not wait for an address itself.
      hostNetwork: true
      dnsPolicy: Default
      enableServiceLinks: true
      tolerations:
        {{- include "berth.tolerations" . | nindent 8 }}
        {{- include "berth.items" .Values.operator.tolerations | trim | nindent 8 }}
        # Failovers wait for an operator, so it must not stay on a dead node for the usual five minutes.
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}
        {{- include "berth.versionToleration" . | nindent 8 }}
      affinity:
        {{- include "berth.affinityApart" (list "operator" .Values.operator.affinity) | nindent 8 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: berth-operator
          {{- include "berth.image" . | nindent 10 }}
          command: [berth-operator]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: BERTH_LEASE_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: BERTH_CLUSTER
              value: {{ quote .Values.operator.cluster }}
            - name: BERTH_ENDPOINTS
              value: {{ include "berth.endpoints" . | quote }}
            - name: BERTH_HOSTS_FILE
              value: /var/lib/berth-operator/hosts
            - name: BERTH_SERVERS
              value: app.kubernetes.io/name=berth,app.kubernetes.io/component=server
            {{- include "berth.apiServerEnv" . | nindent 12 }}
            - name: BERTH_PUBLISH_VERSION
              value: "true"
            - name: BERTH_AUTO_REBUILD
              value: {{ ne (toString .Values.server.autoRebuild) "false" | quote }}
            - name: BERTH_EVICT_EARLY_PODS
              value: {{ quote $evictsEarlyPods }}
            - name: BERTH_AUTHORITY_FOR
              value: {{ .Values.replicas | quote }}
            {{- with .Values.operator.authoritySecrets }}
            - name: BERTH_AUTHORITY_SECRETS
              value: {{ quote . }}
            {{- end }}
            {{- range $role, $accounts := .Values.clients }}
            {{- with $accounts }}
            - name: BERTH_{{ upper $role }}
              value: {{ join "," . | nospace | quote }}
            {{- end }}
            {{- end }}
            - name: BERTH_TLS_CA
              value: /var/lib/berth-operator/ca.pem
            - name: BERTH_TLS_CERT
              value: /var/lib/berth-operator/cert.pem
            - name: BERTH_TLS_KEY
              value: /var/lib/berth-operator/key.pem
            - name: BERTH_NETWORK
              value: berth-network
            - name: BERTH_SERVICES
              value: {{ include "berth.needsServices" . | default "false" | quote }}
            {{- if include "berth.canSchedule" . }}
            - name: BERTH_ADMISSION_LISTEN
              value: "[::]:7405"
            {{- end }}
            - name: BERTH_SUBNETS
              value: /etc/berth/subnets.json
            {{- if include "berth.hasCloud" . }}
            - name: BERTH_POOLS
              value: /etc/berth/pools.json
            {{- end }}
            {{- if not .Values.server.storageClass }}
            - name: BERTH_VOLUMES
              value: {{ .Values.server.hostPath }}
            {{- end }}
            - name: BERTH_OPERATOR_LISTEN
              value: {{ .Values.metrics.enabled | ternary "0.0.0.0" "127.0.0.1" }}:7403
            - name: BERTH_LOG_FORMAT
              value: json
            {{- with include "berth.tracingEnv" . | trim }}
            {{- nindent 12 . }}
            {{- end }}
            {{- with include "berth.collectorService" . }}
            - {name: BERTH_COLLECTOR_SERVICE, value: {{ quote . }}}
            {{- end }}
            {{- include "berth.extraEnv" .Values.operator.extraEnv | trim | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 7403}
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 7403, path: /healthz}
          {{- include "berth.resources" (list .Values.operator.resources .Release.Namespace "1") | nindent 10 }}
          securityContext:
            {{- include "berth.confined" . | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /var/lib/berth-operator}
            - {name: network, mountPath: /etc/berth, readOnly: true}
            {{- include "berth.items" .Values.operator.extraVolumeMounts | trim | nindent 12 }}
      volumes:
        - {name: tls, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: network, configMap: {name: berth-network}}
        {{- include "berth.items" .Values.operator.extraVolumes | trim | nindent 8 }}
