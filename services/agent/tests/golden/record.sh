#!/bin/bash
# record.sh PROGRAMS FOLDER: lets a release's agent write a state folder, and kills it. Name the new folder after the release's commit,
# with eight digits: they end the boot id. Needs root, jq and curl.
set -euo pipefail
if [ -z "${IS_ISOLATED:-}" ]; then
  IS_ISOLATED=1 exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
fi
usage='usage: record.sh PROGRAMS FOLDER'
PATH=$(realpath "${1:?$usage}"):$PATH
mkdir "${2:?$usage}"
folder=$(realpath "$2")
mount -t tmpfs tmpfs /run
cd /run
echo "00000000-0000-4000-8000-0000${folder##*/}" >boot-id
mount --bind boot-id /proc/sys/kernel/random/boot_id
export BERTH_ENDPOINTS=http://192.168.50.1:7400 BERTH_LOG_FILTER=error no_proxy='*'

retry() {
  local end=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > end)); then "$@"; return; fi
    sleep 0.5
  done
}

# `berthctl facts report` has no NetworkPolicies, so these write gRPC's bytes as escapes. A message must be under 128 bytes.
nested() { printf '\\x%02x\\x%02x%s' $(($1 * 8 + 2)) "$(printf %b "$2" | wc -c)" "$2"; }
number() { printf '\\x%02x\\x%02x' $(($1 * 8)) "$2"; }
report() { # FIELD MESSAGE
  version=$((${version:-0} + 1))
  local message
  message=$(number 1 "$version"; nested "$1" "$2")
  printf %b "\\x00\\x00\\x00\\x00$(nested 0 "$message" | cut -c5-)"
}

# The pods of worker-1, and a policy that lets nothing reach db-0. See proto's facts.proto for the numbers.
facts() {
  report 2 "$(nested 1 default; nested 2 golden; number 3 1; number 4 1; number 5 3)"
  for node in worker-1 worker-2; do report 3 "$(nested 1 $node)"; done
  report 5 "$(nested 1 shop)"
  for pod in web db-0 ended queued offline; do
    report 4 "$(nested 1 shop; nested 2 $pod; nested 3 uid-$pod; nested 4 worker-1; nested 5 "$(nested 1 app; nested 2 $pod)")"
  done
  report 5 "$(nested 1 billing)"
  report 4 "$(nested 1 billing; nested 2 payer; nested 3 uid-payer; nested 4 worker-2; nested 5 "$(nested 1 app; nested 2 payer)")"
  report 9 "$(nested 1 shop; nested 2 closed; nested 4 "$(nested 1 "$(nested 1 app; nested 2 In; nested 3 db-0)")"; nested 5 '')"
  report 7 ''
  while sleep 2; do report 8 ''; done
}

start_node() { # NUMBER FLAG...
  local node=worker-$1
  ip netns add "$node"
  ip link add "$node" up master lan type veth peer name eth0 netns "$node"
  ip -n "$node" -batch - <<END
link set lo up
link set eth0 up
address add 192.168.50.1$1/24 dev eth0
address add fd00:50::1$1/64 dev eth0 nodad
route add default via 192.168.50.1
END
  berthctl node register "$node" --zone a --identity "machine-$1" --warm-target 4
  nsenter --net="/run/netns/$node" berth-agent --node "$node" --identity "machine-$1" --socket "/run/$node.sock" --state-dir "/run/$node" \
    --overlay vxlan --probe-ms 0 --bpf-dir /run/no-bpf --cgroup /run/no-cgroup "${@:2}" &
  retry test -S "$node.sock"
}

cni() { # COMMAND POD [NODE]
  local node=${3:-worker-1}
  if [ "$1" = ADD ]; then ip netns add "$2"; fi
  jq --null-input --arg node "$node" \
    '{cniVersion: "1.0.0", name: "pods", type: "berth-cni", mode: "overlay", node_cidrs: ["10.96.0.0/12"],
      runtimeConfig: {"io.kubernetes.cri.pod-annotations": {}}, ipam: {type: "berth-cni", endpoints: ["unix:///run/\($node).sock"], node: $node}}' |
    CNI_COMMAND=$1 CNI_CONTAINERID=$2 CNI_IFNAME=eth0 CNI_NETNS=/run/netns/$2 CNI_PATH=. \
      CNI_ARGS="K8S_POD_NAMESPACE=${NAMESPACE:-shop};K8S_POD_NAME=$2;K8S_POD_UID=uid-$2" nsenter --net="/run/netns/$node" berth-cni
}

ip link set lo up
ip link add lan up address 02:00:00:00:50:01 type bridge
ip address add 192.168.50.1/24 dev lan
berthd --dev --data-dir server --ballast-mib 0 --listen-client 192.168.50.1:7400 --insecure-listen &
server=$!
retry berthctl vswitch create pods --zone a --cidr 10.88.0.0/24 --ipv6-cidr fd00:88::/64 --fencing lease --cooling 1h \
  --announce bgp --router 192.168.50.1 --masquerade true --masquerade-exempt 10.8.0.0/16
berthctl bgp set tor --my-asn 65001 --peer-asn 65000 --peer-address 192.168.50.1 --vswitch pods
berthctl claim create shop/db-0 --vswitch pods --address 10.88.0.50
facts | curl --silent --http2-prior-knowledge --request POST --header 'content-type: application/grpc' --upload-file - \
  --output /dev/null "$BERTH_ENDPOINTS/berth.v1.Facts/Report" &
start_node 1 --network-policy enforce --flows
agent=$!
for pod in web db-0 ended queued; do cni ADD $pod; done
cni DEL ended
start_node 2
cni ADD remote worker-2
retry grep 192.168.50.12 worker-1/cluster
retry grep db-0 worker-1/policies
retry grep pods worker-1/lent

# Two flows: a masqueraded call of a host, and a call that the policy denies. Neither gets a connection.
for target in 192.168.50.1:443 10.88.0.50:5432; do
  nsenter --net=/run/netns/web curl --silent --max-time 0.5 "$target" || true
done
has_flow() { berthctl flows --port "$1" --output json | jq --exit-status '.items[0]'; }
retry has_flow 443
retry has_flow 5432
berthctl flows

# An egress claim that gives worker-2 a block of ports.
berthctl vswitch create public --zone a --cidr 192.168.50.128/28 --announce link
berthctl claim create billing/egress=partner --vswitch public --address 192.168.50.130 --pod-labels app=payer --except 192.0.2.128/25
NAMESPACE=billing cni ADD payer worker-2
retry grep worker-2 worker-1/egress

kill -KILL "$server"
cni ADD offline
cni DEL queued
kill -KILL "$agent"
find worker-1 -maxdepth 1 -type f -size +0 -exec cp {} "$folder" \;
cp --recursive worker-1/flows "$folder"
