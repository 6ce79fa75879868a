# shellcheck shell=bash
# Imitations of other pod networks: their devices, rules, files and objects, without their daemons. Source it after testing.sh.
OTHER_RANGE=10.244.0.0/16

# A tunnel to the other nodes, each of which has a /24 of the range.
make_tunnel() { # DEVICE PORT NODE
  local own peer
  place "$3"
  own=$NUMBER
  on "$3" ip link add "$1" address "66:00:00:00:00:0$own" mtu 1450 up type vxlan id 1 dstport "$2" local "$IP4" dev eth0 nolearning
  on "$3" ip address add "10.244.$own.0/32" dev "$1"
  for peer in $(all_nodes); do
    place "$peer"
    [ "$NUMBER" != "$own" ] || continue
    on "$3" ip neighbour add "10.244.$NUMBER.0" lladdr "66:00:00:00:00:0$NUMBER" dev "$1"
    on "$3" bridge fdb add "66:00:00:00:00:0$NUMBER" dev "$1" dst "$IP4"
    on "$3" ip route add "10.244.$NUMBER.0/24" via "10.244.$NUMBER.0" dev "$1" onlink
  done
  on "$3" iptables -t nat -A POSTROUTING -s "$OTHER_RANGE" ! -d "$OTHER_RANGE" -j MASQUERADE
  place "$3"
}

write_conflist() { # NODE FILE NAME PLUGIN
  jq --null-input --arg name "$3" --arg plugin "$4" --arg block "10.244.$NUMBER.0/24" '{cniVersion: "1.0.0", $name, plugins: [{type: $plugin,
    isGateway: true, mtu: 1450, ipam: {type: "host-local", subnet: $block, routes: [{dst: "0.0.0.0/0"}]}}]}' | on "$1" tee "$2" >/dev/null
}

# Flannel's plugin only hands its configuration to the plugin bridge.
start_flannel() { # BIN-FOLDER CONF-FOLDER NODE
  make_tunnel flannel.1 8472 "$3"
  on "$3" mkdir -p /run/flannel
  on "$3" tee /run/flannel/subnet.env >/dev/null <<<"FLANNEL_NETWORK=$OTHER_RANGE"
  on "$3" ln -s bridge "$1/flannel"
  write_conflist "$3" "$2/10-flannel.conflist" cbr0 flannel
}

# The plugin ptp routes pods as Calico's does.
start_calico() { # NODE
  make_tunnel vxlan.calico 4789 "$1"
  on "$1" ln -s ptp /opt/cni/bin/calico
  write_conflist "$1" /etc/cni/net.d/10-calico.conflist k8s-pod-network calico
}

# minikube uses the plugin bridge, and its file sorts before Berth's.
start_minikube() { # NODE
  make_tunnel flannel.1 8472 "$1"
  write_conflist "$1" /etc/cni/net.d/1-k8s.conflist bridge bridge
}

create_calico_objects() {
  kubectl apply --filename - >/dev/null <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ippools.crd.projectcalico.org}
spec:
  group: crd.projectcalico.org
  scope: Cluster
  names: {kind: IPPool, plural: ippools}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: calico-node, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: calico-node}}
  template:
    metadata: {labels: {k8s-app: calico-node}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists}]
      containers: [{name: calico-node, image: "localhost/busybox:1", env: [{name: IP, value: autodetect}]}]
END
  retry "$PATIENCE" kubectl get ippools
  kubectl apply --filename - >/dev/null <<END
apiVersion: crd.projectcalico.org/v1
kind: IPPool
metadata: {name: pods}
spec: {cidr: $OTHER_RANGE}
END
}
