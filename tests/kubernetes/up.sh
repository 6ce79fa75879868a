#!/bin/bash
# Starts the cluster, or what is off of it. Arguments are image archives for all nodes.
set -euo pipefail
. "$(dirname "$0")/env.sh"
. "$HARNESS/pki.sh"

# Of several releases in the PATH the last is taken.
link_programs() {
  mkdir -p "$K8S_BIN"
  for program in etcd helm kubectl kubelet kube-{apiserver,controller-manager,proxy,scheduler}; do
    found=$(type -aP "$program" | tail -n 1) || { echo "$program is not in the PATH; add it, or name its folder as K8S_BIN" >&2; exit 2; }
    ln -sf "$(realpath "$found")" "$K8S_BIN/$program"
  done
}

mkdir -p "$STATE"/{pki,images,nodes}
if [ ! -e "$STATE/options" ]; then
  [ "$K8S_BIN" != "$STATE/bin" ] || link_programs
  K8S_BIN=$(realpath "$K8S_BIN")
  for option in NODES PROXY STACK TOPOLOGY POD_CIDR EVICT_AFTER API_PORT STRICT LEAN LIKE CONTAINERD_BIN CNI_BIN K8S_BIN; do
    printf '%s=%q\n' "$option" "${!option}"
  done >"$STATE/options"
  for node in cp $(seq -f n%g "$NODES"); do mkdir "$STATE/nodes/$node"; done
fi
cluster_identities

# image TAG COMMAND-AS-JSON: an archive with the machine's static busybox, so that nothing is pulled.
image() (
  cd "$(mktemp -d)"
  mkdir -p root/{bin,etc} && mkdir -m 1777 root/tmp
  cp "$(command -v busybox)" root/bin/
  root/bin/busybox --install root/bin
  pack_image root "localhost/$1:1" "$2" >"$STATE/images/$1.tar"
  rm -r "$PWD"
)
[ -e "$STATE/images/pause.tar" ] || image pause '["sleep", "2147483647"]'
[ -e "$STATE/images/busybox.tar" ] || image busybox '["sh", "-c", "trap exit TERM; sleep 2147483647 & wait"]'

# The router. It has no default route, and no route to pods or Services.
if [ ! -e "/run/netns/$NAME-outside" ]; then
  ip netns add "$NAME-outside"
  outside sysctl -qe net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0 \
    net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0
  outside ip link set lo up
  outside ip address add "$OUTSIDE4/32" dev lo
  if is_dual; then outside ip address add "$OUTSIDE6/128" dev lo; fi
  if [ "$TOPOLOGY" = routed ]; then
    outside nft 'table inet router { chain forward { type filter hook forward priority 0; policy drop;
      ip saddr 198.51.100.0/24 ip daddr 198.51.100.0/24 accept
      ip6 saddr 2001:db8::/48 ip6 daddr 2001:db8::/48 accept; }; }'
  else
    place cp
    outside ip link add lan address 02:00:00:00:01:00 up type bridge
    outside ip address add "$GATEWAY4/$PREFIX4" dev lan
    if is_dual; then outside ip address add "$GATEWAY6/64" dev lan; fi
  fi
fi

in_parallel "$(all_nodes)" "$HARNESS/node.sh" on
[ $# = 0 ] || "$HARNESS/load.sh" "$@"

retry 300 kubectl get --raw /readyz
retry 300 kubectl get serviceaccount/default
for node in $(all_nodes); do retry 300 kubectl get "node/$node"; done
kubectl label node cp node-role.kubernetes.io/control-plane= --overwrite >/dev/null
kubectl get nodes --output wide
