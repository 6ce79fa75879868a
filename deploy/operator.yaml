# berth-operator tells Berth about this Kubernetes cluster: nodes, pods, namespaces, workloads, NetworkPolicies.
#
#   kubectl apply --filename deploy/operator.yaml
#
# For agents with DataPath V2 or without kube-proxy, set BERTH_SERVICES=true, and let the ClusterRole list and watch services and endpointslices.
#
# Before: set the image, BERTH_ENDPOINTS, and BERTH_CLUSTER if the nodes' CNI configuration names a cluster; and give
# it a certificate that names operator/NAME (docs/operate/servers.md, "Certificates", makes these files):
#   kubectl --namespace kube-system create secret generic berth-operator-tls \
#     --from-file=ca.pem=client-ca.pem --from-file=cert.pem=operator.pem --from-file=key.pem=operator.key
apiVersion: v1
kind: ServiceAccount
metadata:
  name: berth-operator
  namespace: kube-system
---
# It reads, writes events, and removes moved addresses from old pods. A test compares these rights with what the operator asks for.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: berth-operator
rules:
  - apiGroups: [""]
    resources: [nodes, namespaces, pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [get, patch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [statefulsets, deployments, daemonsets]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [list, watch]
  - apiGroups: [argoproj.io]
    resources: [rollouts]
    verbs: [list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: berth-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: berth-operator
subjects:
  - kind: ServiceAccount
    name: berth-operator
    namespace: kube-system
---
# The operator's right to patch pods/status would also cover a pod's phase, conditions and labels. This leaves only the removal of its addresses.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: berth-operator-pod-status
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods/status]}
  matchConditions:
    - name: by-the-operator
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:berth-operator'
  validations:
    - expression: >-
        !has(object.status.podIP) && !has(object.status.podIPs) &&
        ['metadata', 'status'].all(part, [dyn(object)[part], dyn(oldObject)[part]].all(fields, fields.all(key,
        key in ['podIP', 'podIPs', 'managedFields'] ||
        key in dyn(object)[part] && key in dyn(oldObject)[part] && dyn(object)[part][key] == dyn(oldObject)[part][key])))
      message: berth-operator may only remove podIP and podIPs from a pod's status; use another account for other changes
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: berth-operator-pod-status
spec:
  policyName: berth-operator-pod-status
  validationActions: [Deny]
---
# The Lease that decides which replica tells. Kubernetes cannot restrict "create" to a name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: berth-operator
  namespace: kube-system
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [berth-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: berth-operator
  namespace: kube-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: berth-operator
subjects:
  - kind: ServiceAccount
    name: berth-operator
    namespace: kube-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: berth-operator
  namespace: kube-system
  labels:
    app.kubernetes.io/name: berth-operator
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: berth-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: berth-operator
    spec:
      serviceAccountName: berth-operator
      priorityClassName: system-cluster-critical
      # Pods wait for what it tells, so it must not wait for an address itself.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      # Failovers wait for an operator, so it must not stay on a dead node for the usual five minutes.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: type, operator: NotIn, values: [virtual-kubelet]}
                  - {key: kubernetes.io/os, operator: NotIn, values: [windows]}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: berth-operator
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: berth-operator
          image: berth
          command: [berth-operator]
          env:
            - name: BERTH_ENDPOINTS
              value: https://berth-0.example.org:7400,https://berth-1.example.org:7400,https://berth-2.example.org:7400
            - name: BERTH_CLUSTER
              value: default
            - name: BERTH_TLS_CA
              value: /etc/berth/tls/ca.pem
            - name: BERTH_TLS_CERT
              value: /etc/berth/tls/cert.pem
            - name: BERTH_TLS_KEY
              value: /etc/berth/tls/key.pem
            - name: BERTH_LOG_FORMAT
              value: json
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # BERTH_NETWORK_POLICY: enforce, audit or off, as the agents' --network-policy is.
            # For /metrics: BERTH_OPERATOR_LISTEN, say 0.0.0.0:7403. It is a port of the node. No probe is needed: an
            # operator that cannot do its work ends by itself.
          volumeMounts:
            - name: tls
              mountPath: /etc/berth/tls
              readOnly: true
          resources:
            requests:
              cpu: 20m
              memory: 64Mi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      volumes:
        - name: tls
          secret:
            secretName: berth-operator-tls
