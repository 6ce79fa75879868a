# The servers, which store who has which address.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
automountServiceAccountToken: false
---
# For people and programs in the cluster; the leader is found by itself.
apiVersion: v1
kind: Service
metadata:
  name: berth
  namespace: {{ .Release.Namespace }}
  labels:
    berth.io/owned: "true"
    {{- include "berth.labels" "server" | nindent 4 }}
spec:
  selector:
    {{- include "berth.labels" "server" | nindent 4 }}
  ports:
    - {name: client, port: 7400}
    {{- if .Values.metrics.enabled }}
    - {name: metrics, port: 7402}
    {{- end }}
{{- range until (int .Values.replicas) }}
---
# One server each. The servers remember each other by these addresses, so they outlive the release, as the data do.
apiVersion: v1
kind: Service
metadata:
  name: berth-{{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD must not delete it in a sync that is refused.
    argocd.argoproj.io/sync-options: PruneLast=true
spec:
  selector:
    statefulset.kubernetes.io/pod-name: berth-{{ . }}
  publishNotReadyAddresses: true
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: berth
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "berth.labels" "server" | nindent 6 }}
    # Fewer than three voters have no spare vote to count.
    matchExpressions:
      - {key: berth.io/no-redundancy, operator: DoesNotExist}
---
# Holds a voter's eviction until it has handed its vote over. The operator sets the label only if another node can take the vote.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: berth-voter
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
spec:
  maxUnavailable: 0
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "berth.labels" "server" | nindent 6 }}
      berth.io/no-redundancy: holds-vote
---
# What every start is told. The operator's ConfigMap berth-cluster, made once the cluster has begun, wins over it: no server that has
# lost its data begins a second cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: berth-server
  namespace: {{ .Release.Namespace }}
  labels: {berth.io/owned: "true"}
  annotations:
    {{- include "berth.versionAnnotation" . | nindent 4 }}
data:
  BERTH_INITIAL_CLUSTER_STATE: new
  {{- range $key, $value := include "berth.serverConfig" . | fromJson }}
  BERTH_{{ upper $key }}: {{ include "berth.string" $value }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: berth
  namespace: {{ .Release.Namespace }}
  {{- include "berth.workloadMetadata" (list . "server") | nindent 2 }}
spec:
  serviceName: berth
  {{- $followsNodes := include "berth.followsNodes" . }}
  {{- if not $followsNodes }}
  replicas: {{ .Values.replicas }}
  {{- else if eq $followsNodes "after-shrinking" }}
  replicas: {{ (lookup "apps/v1" "StatefulSet" .Release.Namespace "berth").spec.replicas | default .Values.replicas }}
  {{- end }}
  # A majority is needed before any of them is ready.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "berth.labels" "server" | nindent 6 }}
  template:
    metadata:
      {{- $config := dict "berth.io/config" (include "berth.serverConfig" . | sha256sum | trunc 16) }}
      {{- /* An autoscaler would delete the only data with the node. Unlike a disruption budget, these let an administrator drain it. */}}
      {{- $pinned := dict }}
      {{- if eq (int .Values.replicas) 1 }}
        {{- $pinned = dict "karpenter.sh/do-not-disrupt" "true" "cluster-autoscaler.kubernetes.io/safe-to-evict" "false" }}
      {{- end }}
      {{- include "berth.metadata" (list "server" .Values.server.podLabels (merge $config (.Values.server.podAnnotations | default dict) $pinned)) | nindent 6 }}
    spec:
      serviceAccountName: berth
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- include "berth.scheduling" (list .Values.server "system-cluster-critical") | nindent 6 }}
      # Pods get their addresses from it.
      hostNetwork: true
      dnsPolicy: Default
      enableServiceLinks: true
      terminationGracePeriodSeconds: 30
      tolerations:
        {{- include "berth.tolerations" . | nindent 8 }}
        {{- include "berth.items" .Values.server.tolerations | trim | nindent 8 }}
        # Its data are on its node: nothing is won by leaving it. A new pod avoids such a node, where it could never be deleted again.
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute}
        {{- include "berth.versionToleration" . | nindent 8 }}
      affinity:
        {{- include "berth.affinityApart" (list "server" (include "berth.lastingNodes" .Values.server.affinity | fromYaml)) | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "berth.labels" "server" | nindent 14 }}
      securityContext:
        {{- if .Values.server.storageClass }}
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        {{- else }}
        # The folder on the node is root's. It has none of root's capabilities.
        runAsUser: 0
        runAsGroup: 0
        {{- include "berth.seLinux" . | nindent 8 }}
        {{- end }}
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: berthd
          {{- include "berth.image" . | nindent 10 }}
          command: [berthd]
          envFrom:
            - configMapRef: {name: berth-server}
            - configMapRef: {name: berth-cluster, optional: true}
          env:
            - name: BERTH_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: BERTH_DATA_DIR
              value: /var/lib/berth
            - name: BERTH_MEMBERS
              value: {{ include "berth.members" . | quote }}
            # The operator chooses the server that creates the cluster. The others vote once there are three.
            - name: BERTH_BOOTSTRAP_FILE
              value: /etc/berth-bootstrap/state
            - name: BERTH_COPY_DIR
              value: /etc/berth-copy
            {{- if not .Values.server.storageClass }}
            - name: BERTH_VOLUMES_DIR
              value: /var/lib/berth-volumes
            {{- end }}
            - name: BERTH_MIN_VOTERS
              value: {{ (.Values.server.config).min_voters | default 3 | quote }}
            - name: BERTH_HOSTS_FILE
              value: /etc/berth-hosts/hosts
            - name: BERTH_LISTEN_CLIENT
              value: "[::]:7400"
            - name: BERTH_LISTEN_PEER
              value: "[::]:7401"
            {{- if .Values.metrics.enabled }}
            # Certificates protect the other two.
            - name: BERTH_LISTEN_METRICS
              value: "[::]:7402"
            - name: BERTH_INSECURE_LISTEN
              value: "true"
            {{- end }}
            {{- range $part := list "client" "peer" }}
            - name: BERTH_TLS_{{ upper $part }}_CA
              value: /etc/berth/$(BERTH_NAME)/{{ $part }}-ca.pem
            - name: BERTH_TLS_{{ upper $part }}_CERT
              value: /etc/berth/$(BERTH_NAME)/{{ $part }}.pem
            - name: BERTH_TLS_{{ upper $part }}_KEY
              value: /etc/berth/$(BERTH_NAME)/{{ $part }}.key
            {{- end }}
            - name: BERTH_LOG_FORMAT
              value: json
            {{- include "berth.backupEnv" . | trim | nindent 12 }}
            {{- include "berth.cloudEnv" . | trim | nindent 12 }}
            {{- with include "berth.tracingEnv" . | trim }}
            {{- nindent 12 . }}
            {{- end }}
            {{- include "berth.extraEnv" .Values.server.extraEnv | trim | nindent 12 }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: metrics, containerPort: 7402}
          # Ready: it reaches a leader and has its vote, so that another one may be evicted; or it is the second of two servers.
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 7402, path: "/readyz?settled"}
            periodSeconds: 3
          {{- include "berth.resources" (list .Values.server.resources .Release.Namespace "1") | nindent 10 }}
          securityContext:
            {{- include "berth.confined" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/berth}
            {{- if not .Values.server.storageClass }}
            - {name: berth-volumes, mountPath: /var/lib/berth-volumes}
            {{- end }}
            - {name: tls, mountPath: /etc/berth, readOnly: true}
            - {name: bootstrap, mountPath: /etc/berth-bootstrap, readOnly: true}
            - {name: berth-copy, mountPath: /etc/berth-copy, readOnly: true}
            - {name: hosts, mountPath: /etc/berth-hosts, readOnly: true}
            {{- if (.Values.cloud).oidcProviderArn }}
            - {name: rrsa, mountPath: /var/run/secrets/rrsa, readOnly: true}
            {{- end }}
            {{- include "berth.backupMount" . | trim | nindent 12 }}
            {{- include "berth.items" .Values.server.extraVolumeMounts | trim | nindent 12 }}
      volumes:
        {{- if not .Values.server.storageClass }}
        # All volumes of the node, also those that Kubernetes has forgotten.
        - {name: berth-volumes, hostPath: {path: {{ quote .Values.server.hostPath }}, type: DirectoryOrCreate}}
        {{- end }}
        - name: bootstrap
          downwardAPI:
            items:
              - {path: state, fieldRef: {fieldPath: "metadata.annotations['berth.io/initial-cluster-state']"}}
        - {name: hosts, configMap: {name: berth-hosts, optional: true}}
        # The copy of the claims and settings, for a rebuild. The servers have no token to read it with.
        - name: berth-copy
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: berth-copy, optional: true}
              {{- range include "berth.copyParts" . | trim | splitList " " }}
              - secret: {name: berth-copy-{{ . }}, optional: true, items: [{key: part, path: {{ . }}}]}
              {{- end }}
        # The operator makes them; the pods wait until they are there.
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              {{- range until (int .Values.replicas) }}
              - secret:
                  name: berth-member-{{ . }}
                  items:
                    {{- $at := . }}
                    {{- range $file := list "client-ca.pem" "client.pem" "client.key" "peer-ca.pem" "peer.pem" "peer.key" }}
                    - {key: {{ $file }}, path: berth-{{ $at }}/{{ $file }}}
                    {{- end }}
              {{- end }}
        {{- if (.Values.cloud).oidcProviderArn }}
        - {name: rrsa, projected: {sources: [{serviceAccountToken: {path: token, audience: sts.aliyuncs.com, expirationSeconds: 3600}}]}}
        {{- end }}
        {{- include "berth.backupVolume" . | trim | nindent 8 }}
        {{- include "berth.items" .Values.server.extraVolumes | trim | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: {{ .Values.server.storageClass | default "berth" }}
        resources:
          requests:
            storage: {{ include "berth.string" .Values.server.size }}
{{- if not .Values.server.storageClass }}
---
# A folder on the node that Kubernetes chooses; the operator makes the volume, and no pod address is needed for that.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: berth
  labels: {berth.io/owned: "true"}
provisioner: berth.io/host-path
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Retain
{{- end }}
