#!/bin/bash
# record.sh PROGRAMS CLOUD-SIM FOLDER: lets a release's programs write what this test opens, into a new folder. Needs root and jq.
set -euo pipefail
if [ -z "${IS_ISOLATED:-}" ]; then
  # The programs then have their default ports to themselves, and end with this script.
  IS_ISOLATED=1 exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
fi
usage='usage: record.sh PROGRAMS CLOUD-SIM FOLDER'
PATH=$(realpath "${1:?$usage}"):$PATH
simulator=$(realpath "${2:?$usage}")
mkdir "${3:?$usage}"
folder=$(realpath "$3")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
ip link set lo up
ip link add lan up type bridge
peers=0

retry() {
  local end=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > end)); then "$@"; return; fi
    sleep 0.2
  done
}

start_server() { # FLAG...
  berthd --dev --data-dir directory --cloud alibaba --region cn-hangzhou --ballast-mib 0 --cluster-version-hold-off-s 1 \
    --log-filter warn "$@" &
  server=$!
  retry berthctl vswitch list
}

stop_server() { kill "$server" && wait "$server"; }

# cni COMMAND POD NODE VSWITCH [ANNOTATIONS [ENDPOINT]]; the variable IPAM may have more keys, and SANDBOX tells pods of one name apart.
# NAMESPACE replaces the namespace shop.
cni() {
  jq --null-input --arg node "$3" --arg vswitch "$4" --argjson annotations "${5:-null}" --arg endpoint "${6:-http://127.0.0.1:7400}" \
    '{cniVersion: "1.0.0", name: "pods", type: "bridge", runtimeConfig: {"io.kubernetes.cri.pod-annotations": ($annotations // {})},
      ipam: {type: "berth-cni", endpoints: [$endpoint], node: $node, vswitch: $vswitch}} | .ipam += '"${IPAM:-null}" |
    CNI_COMMAND=$1 CNI_CONTAINERID=${SANDBOX:-$2} CNI_IFNAME=eth0 CNI_NETNS=/proc/1/ns/net CNI_PATH=. \
      CNI_ARGS="K8S_POD_NAMESPACE=${NAMESPACE:-shop};K8S_POD_NAME=$2;K8S_POD_UID=uid-${SANDBOX:-$2}" berth-cni
}

is_withheld() { berthctl whohas "$1" --output json | jq --exit-status '.state == "foreign"'; }

acknowledge_a_finding() {
  berthctl finding acknowledge "$(berthctl finding list --output json | jq --raw-output '.items[0].id')" --for 2d --reason 'known'
}

is_parked() { berthctl eni list --output json | jq --exit-status --arg address "$1" '.items[] | select(.state == "kept") | .addresses | index($address) // empty'; }

has_holdings() { berthctl holdings --workload "$1" --output json | jq --exit-status '.items[0]'; }

has_more_ports() {
  berthctl claim show "$1" --output json | jq --exit-status '[.egress.blocks[] | .last_port - .first_port + 1] | add > 2016'
}

# egress_claim NUMBER: an egress claim, and a pod whose node gets a block of its ports, and then more ports.
egress_claim() {
  local claim=billing/egress=partner-$1
  berthctl vswitch create "public-$1" --zone default --cidr "192.168.50.$((128 + 16 * $1))/28" --announce link
  berthctl claim create "$claim" --vswitch "public-$1" --pod-labels "app=billing-$1" --destination 192.0.2.0/24 --except 192.0.2.128/25
  {
    echo '{"kind": "namespace", "name": "billing"}'
    seq --format '{"kind": "node", "name": "joined-%g", "uid": "uid"}' "$1"
    NAMESPACE=billing pod_fact "billing-$1" "joined-$1" '' "billing-$1"
    echo '{"kind": "synced"}'
  } | berthctl facts report
  NAMESPACE=billing retry cni ADD "billing-$1" "joined-$1" default null "unix://$work/agent.sock"
  berthctl claim set "$claim" --ports-per-node 4032
  retry has_more_ports "$claim"
}

pod_fact() { # POD NODE OWNER APP
  printf '{"kind": "pod", "namespace": "%s", "name": "%s", "uid": "uid-%s", "node": "%s", "owner": "%s", "labels": {"app": "%s"}}\n' \
    "${NAMESPACE:-shop}" "$1" "${SANDBOX:-$1}" "$2" "$3" "$4"
}

# workloads NUMBER: the rows that need Kubernetes' facts, namely pods' owners, templates' slots and a fence.
workloads() {
  local pods=pods-$1 node=worker-$1
  {
    echo '{"kind": "namespace", "name": "shop"}'
    seq --format '{"kind": "node", "name": "worker-%g", "uid": "uid"}' "$1"
    seq --format '{"kind": "node", "name": "joined-%g", "uid": "uid", "out_of_service": true}' "$1"
    printf '{"kind": "workload", "namespace": "shop", "name": "StatefulSet/queue-%s", "replicas": 2}\n' "$1"
    pod_fact "db-$1" "$node" "Deployment/orders-$1" orders
    pod_fact "queue-$1-1" "$node" "StatefulSet/queue-$1" queue
    pod_fact "etl-$1" "$node" "Job/export-$1" "etl-$1"
    SANDBOX=next-$1 pod_fact "fenced-$1" "spare-$1" '' fenced
    echo '{"kind": "synced"}'
  } >facts.jsonl
  berthctl facts report --hold <facts.jsonl &
  local reporter=$!
  # This pod was bound before its facts came, so its owner is noted afterwards.
  retry has_holdings "shop/orders-$1"
  berthctl claim template set "shop/queue-$1" --workload "StatefulSet/queue-$1" --slots 2 --vswitch "$pods" --address "10.4$1.0.110-10.4$1.0.113"
  cni ADD "queue-$1-1" "$node" "$pods"
  # The slot remembers this pod's name.
  cni DEL "queue-$1-1" "$node" "$pods"
  cni ADD "etl-$1" "$node" "$pods"
  berthctl claim template set "tenant-$1/etl" --pod-labels 'app=etl,tier!=canary' --slots 2 --vswitch "tenant-$1"
  berthctl claim template set "shop/export-$1" --workload "Job/export-$1" --slots 2 --vswitch "$pods"
  berthctl node register "spare-$1" --zone default
  # The old pod's agent has stopped, but still has its session. So this ADD is refused, and leaves a fence in the node's row.
  if SANDBOX=next-$1 IPAM='{deadline_ms: 3000}' cni ADD "fenced-$1" "spare-$1" default; then return 1; fi
  kill "$reporter"
}

# past NUMBER INSTANCE TYPE: rows of many kinds, with this number in their names.
past() {
  local pods=pods-$1 node=worker-$1
  berthctl vswitch create "$pods" --zone a --cidr "10.4$1.0.0/24" --ipv6-cidr "fd00:$1::/64" --cooling 10min
  berthctl vswitch tag "$pods" team=shop
  berthctl reservation set "10.4$1.0.200-220" --owner network --comment 'load balancers' --until 2099-01-01
  # The history's event for this reservation leaves the first one out.
  berthctl reservation set "10.4$1.0.225" --owner cameras
  berthctl node register "$node" --zone a --identity "machine-$1" --warm-target 4
  berthctl claim create "shop/db-$1" --vswitch "$pods" --address "10.4$1.0.100"
  berthctl claim create "shop/key=vip-$1" --vswitch "$pods"
  berthctl claim template set "shop/web-$1" --workload "Deployment/web-$1" --slots 3 --vswitch "$pods"
  cni ADD "db-$1" "$node" "$pods"
  cni ADD "static-$1" "$node" "$pods" '{"berth.io/static-address": "never"}'
  cni DEL "static-$1" "$node" "$pods"
  cni ADD "named-$1" "$node" "$pods" "{\"berth.io/address\": \"10.4$1.0.150\"}"
  for number in $(seq 15); do
    cni ADD "pod-$1-$number" "$node" "$pods"
    if ((number % 3 == 0)); then cni DEL "pod-$1-$number" "$node" "$pods"; fi
  done
  berthctl allocation release "shop/pod-$1-1" --force --reason 'the DEL was lost'

  berthctl claim set "shop/db-$1" --description 'orders database'
  berthctl quota set "tenant-$1" --addresses 500 --static-addresses 20
  berthctl vswitch create "tenant-$1" --zone b --cidr "10.5$1.0.0/24" --namespace "tenant-$1"
  printf 'address,owner\n10.4%s.0.230,printers\n' "$1" >rows.csv
  berthctl import csv rows.csv

  berthctl vswitch create "lan-$1" --zone a --cidr "10.6$1.0.0/24" --announce link --interface eth1 --router "10.6$1.0.1"
  berthctl vswitch set "$pods" --announce bgp --masquerade true --masquerade-exempt 10.8.0.0/16
  for peer in "tor-$1" "old-$1"; do
    berthctl bgp set "$peer" --my-asn 65001 --peer-asn 65000 --peer-address "192.0.2.$((++peers))" --node "$node" --community 65000:1 \
      --vswitch "$pods"
  done
  berthctl bgp delete "old-$1"
  IPAM="{subnet: \"10.6$1.0.0/24\", rangeStart: \"10.6$1.0.10\", rangeEnd: \"10.6$1.0.19\"}" cni ADD "ranged-$1" "$node" "lan-$1"
  mkdir --parents "leases-$1/pods"
  printf 'imported-%s\r\neth0' "$1" >"leases-$1/pods/10.6$1.0.12"
  berthctl import host-local "leases-$1/pods" --node "$node"
  ip address flush dev lan
  ip address add "192.168.50.1$1/24" dev lan
  # The agent below reports this address, and the ledger withholds it.
  ip address add "10.6$1.0.77/24" dev lan

  # A node that registers itself, once Kubernetes has it.
  { seq --format '{"kind": "node", "name": "joined-%g", "uid": "uid"}' "$1"; echo '{"kind": "synced"}'; } | berthctl facts report
  berth-agent --node "joined-$1" --identity "joined-machine-$1" --socket "$work/agent.sock" --state-dir "agent-$1" --probe-ms 0 --log-filter warn \
    --overlay vxlan --uplink lan --bpf-dir "$work/no-bpf" --cgroup "$work/no-cgroup" &
  local agent=$!
  retry cni ADD "lent-$1" "joined-$1" default null "unix://$work/agent.sock"
  retry berthctl allocation show "shop/lent-$1"
  retry is_withheld "10.6$1.0.77"
  berthctl claim create "shop/fenced-$1" --vswitch default
  retry cni ADD "fenced-$1" "joined-$1" default null "unix://$work/agent.sock"
  egress_claim "$1"
  kill "$agent" && wait "$agent"
  retry acknowledge_a_finding
  workloads "$1"
  berthctl vswitch create "moved-$1" --zone c --cidr "10.7$1.0.0/24" --fencing overlay
  berthctl vswitch set "moved-$1" --cidr "10.8$1.0.0/24"
  berthctl vswitch set "moved-$1" --auto-assign false
  # The subnet gains a second IP family, and so does its claim.
  berthctl claim create "shop/dual-$1" --vswitch "moved-$1"
  berthctl vswitch set "moved-$1" --ipv6-cidr "fd00:8$1::/64"
  berthctl claim move "shop/dual-$1" --vswitch "moved-$1"

  berthctl pool set "pool-$1" --vswitch cloud --mode shared
  berthctl node register "ecs-$1" --zone cn-hangzhou-i --identity "$2" --instance-type "$3" --pool "pool-$1"
  retry cni ADD "eni-$1" "ecs-$1" cloud
  berthctl pool set "pool-$1" --vswitch cloud --security-group sg-built-in
  retry cni ADD "chosen-$1" "ecs-$1" cloud "{\"berth.io/address\": \"10.1.$1.60\"}"
  berthctl claim create "shop/parked-$1" --vswitch cloud --address "10.1.$1.50"
  retry is_parked "10.1.$1.50"
  retry berthctl eni adopt "$(berthctl eni list --output json | jq --raw-output '.items[0].id')"
  berthctl policy set "rule-$1" --pod-labels "app=db-$1" --vswitch "$pods"
}

"$simulator" --listen 127.0.0.1:7499 >variables &
retry grep ALIBABA variables
while read -r variable; do export "${variable?}"; done < <(grep --only-matching '[A-Z_]*=[^ ]*' variables)

# The first half ends up in a snapshot, and the second is in the log behind it.
start_server --snapshot-every-entries 16 --snapshot-keep-entries 4
is_raised() { berthctl version show --output json | jq --exit-status '.cluster_version == .members[0].highest'; }
retry is_raised
berthctl vswitch create default --zone default --cidr 10.40.0.0/24 >/dev/null
berthctl vswitch create cloud --zone cn-hangzhou-i --cidr 10.1.0.0/20 --network vpc --cloud-id vsw-i >/dev/null
past 1 i-g7 ecs.g7.xlarge >/dev/null
# This node's ENI outlives it, with the static address.
berthctl node remove ecs-1 --confirmed-dead >/dev/null
retry is_parked 10.1.1.60
stop_server
start_server
# Without facts, new pods would wait for it.
berthctl policy delete rule-1 >/dev/null
past 2 i-u1 ecs.u1-c1m4.xlarge >/dev/null
berthctl snapshot save "$folder/backup.bin"
berthctl allocation list --output json >allocations.json
berthctl claim list --output json >claims.json
# It finds fault with the nodes that have no agent; only its hashes are used.
berthctl check --output json >check.json || test -s check.json
stop_server

rm --force --recursive directory/{lock,ballast,backups}
tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$folder/directory.tar.gz" directory
jq --raw-output '.items[].addresses[]' allocations.json | LC_ALL=C sort >"$folder/allocations.txt"
berthd snapshot inspect "$folder/backup.bin" --output json >"$folder/backup.json"
berthd recover inspect directory --output json >stopped.json
jq --slurp --raw-output '. as [$stopped, {replicas: [$running]}, $allocations, $claims]
  | if $stopped.revision != $running.revision then error("the stopped server is at another revision; run this again") else . end
  | "cluster \($stopped.cluster_id)", "snapshot at a later index than the bootstrap\u0027s: true", "revision \($running.revision)",
    "chain \($running.chain_head)", "digest \($running.digest)", "allocations \($allocations.items | length)", "claims \($claims.items | length)"
' stopped.json check.json allocations.json claims.json >"$folder/directory.txt"
