# A read-only client that prints the history as it grows. Set the image, and the Helm value clients.observers={default/history-reader}.
apiVersion: v1
kind: ServiceAccount
metadata: {name: history-reader, namespace: default}
---
apiVersion: v1
kind: Pod
metadata: {name: history-reader, namespace: default}
spec:
  serviceAccountName: history-reader
  # One user for all containers, because only its owner can read the key.
  securityContext: {runAsUser: 65532}
  initContainers:
    - name: get-credentials
      image: &berth localhost/berth:0.10.0
      command: [berth-operator, credentials, /berth, --observer=default/history-reader, --once]
      volumeMounts: &mounts [{name: berth, mountPath: /berth}]
  containers:
    - name: client
      image: *berth
      command: [berthctl, history, --follow, --output=json]
      env:
        - {name: BERTH_ENDPOINTS, value: "https://berth-0:7400,https://berth-1:7400,https://berth-2:7400"}
        - {name: BERTH_HOSTS_FILE, value: /berth/hosts}
        - {name: BERTH_TLS_CA, value: /berth/ca.crt}
        - {name: BERTH_TLS_CERT, value: /berth/tls.crt}
        - {name: BERTH_TLS_KEY, value: /berth/tls.key}
      volumeMounts: *mounts
    - name: renew-credentials
      image: *berth
      command: [berth-operator, credentials, /berth, --observer=default/history-reader]
      volumeMounts: *mounts
  volumes:
    - {name: berth, emptyDir: {medium: Memory}}
