# The example shim on every node. Set the two images, SUBNET and UPLINK; see "Write your own shim" in the manual.
apiVersion: v1
kind: ServiceAccount
metadata: {name: example-shim, namespace: kube-system}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: example-shim, namespace: kube-system}
spec:
  selector:
    matchLabels: {app: example-shim}
  template:
    metadata:
      labels: {app: example-shim}
    spec:
      serviceAccountName: example-shim
      priorityClassName: system-node-critical
      # It starts before the node has a pod network.
      hostNetwork: true
      tolerations: [{operator: Exists}]
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        runAsUser: 0
        seLinuxOptions: {type: spc_t, level: s0}
      initContainers:
        - name: get-credentials
          image: &berth localhost/berth:0.10.0
          command: [berth-operator, credentials, /var/lib/example-shim, --node=$(NODE), --once]
          env:
            - &node {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          volumeMounts:
            - &state {name: state, mountPath: /var/lib/example-shim}
      containers:
        - name: install
          image: localhost/example-shim:1
          env:
            - *node
            - {name: SUBNET, value: 10.244.0.0/16}
            - {name: UPLINK, value: eth0}
          # It sets a route and sysctls of the node.
          securityContext: {privileged: true}
          volumeMounts:
            - *state
            - {name: bin, mountPath: /opt/cni/bin}
            - {name: conf, mountPath: /etc/cni/net.d}
        - name: renew-credentials
          image: *berth
          command: [berth-operator, credentials, /var/lib/example-shim, --node=$(NODE)]
          env: [*node]
          volumeMounts: [*state]
      volumes:
        - {name: state, hostPath: {path: /var/lib/example-shim, type: DirectoryOrCreate}}
        - {name: bin, hostPath: {path: /opt/cni/bin}}
        - {name: conf, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
