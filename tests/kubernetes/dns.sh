# shellcheck shell=bash
# CoreDNS on the pod network, behind the address that the kubelets give to pods. It forwards nothing. Source it after testing.sh.

add_coredns() ( # PROGRAM
  mkdir -p "$STATE/coredns/rootfs/bin"
  cp "$1" "$STATE/coredns/rootfs/bin/coredns"
  cd "$STATE/coredns" || exit
  printf '%s\n' '.:53 {' errors ready 'kubernetes cluster.local' '}' >rootfs/Corefile
  pack_image rootfs localhost/coredns:1 '["coredns", "-conf", "/Corefile"]' >image.tar
  "$HARNESS/load.sh" image.tar >/dev/null
  kubectl --namespace kube-system create serviceaccount coredns
  kubectl create clusterrole coredns --verb list,watch --resource namespaces,services,endpoints,endpointslices.discovery.k8s.io
  kubectl create clusterrolebinding coredns --clusterrole coredns --serviceaccount kube-system:coredns
  kubectl --namespace kube-system create --filename - <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns}
spec:
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      serviceAccountName: coredns
      dnsPolicy: Default
      # Queries from the workers then cross the tunnel.
      nodeSelector: {kubernetes.io/hostname: cp}
      tolerations: [{key: node-role.kubernetes.io/control-plane}]
      containers:
        - {name: coredns, image: "localhost/coredns:1", readinessProbe: {httpGet: {path: /ready, port: 8181}}}
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns}
spec:
  clusterIP: 10.96.0.10
  selector: {k8s-app: kube-dns}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53}]
END
)

# CoreDNS must say so; silence does not count.
is_unknown_name() { # POD NAME
  [[ $(kubectl exec "$1" -- nslookup "$2" 2>&1) == *NXDOMAIN* ]]
}
