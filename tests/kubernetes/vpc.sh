#!/bin/bash
# vpc.sh up|down: puts a running cluster with TOPOLOGY=routed into a simulated VPC, with cloud-sim of BERTH_BIN_DIR.
# vpc.sh on|off|destroy NODE: as node.sh, for a node in the VPC. A new node must have been among the SPARE_NODES of the first `up`.
# "destroy" also releases the instance, so its ENIs are deleted or detached. "on" launches it again.
#
# The node X is the instance i-X, with 7 ENIs of 30 addresses in each family for pods. They can use vsw-i (10.1.0.0/20 and
# 2408:4005:300:1::/64) and sg-built-in. The router drops a packet that fails its ENI's SourceDestCheck, or that the security groups
# refuse. For some pods there are also vsw-j (10.2.0.0/20) and sg-pay, and the host in the network namespace $NAME-i-host admits only that group.
# The key is sim-key with sim-secret, and $STATE/cloud-values.yaml points the chart's servers at the simulator.
set -euo pipefail
. "$(dirname "$0")/env.sh"
simulator=${BERTH_BIN_DIR:-$HARNESS/../../target/debug}/cloud-sim
address=$OUTSIDE4:8080
type=ecs.g7.4xlarge

is_running() { grep -qsaF "$STATE/cloud.json" "/proc/$(cat "$STATE/vpc.pid" 2>/dev/null || echo 0)/cmdline"; }
has_ended() { ! is_running; }

start() {
  "$simulator" --print-setup | jq --arg type $type --arg nodes "$(all_nodes) ${SPARE_NODES:-}" '
    .instance_types += [{name: $type, enis: 8, addresses: 30, ipv6: 30, total: 8, trunk: false}] |
    .instances = [.instances[0] + {id: "i-\($nodes | scan("\\S+"))", instance_type: $type}] |
    .instances += [.instances[0] + {id: "i-host", security_group: "sg-host"}] |
    .vswitches[].zone = "cn-hangzhou-i" |
    .security_groups += [{id: ("sg-pay", "sg-host"), vpc: "vpc-built-in"}] |
    .inbound_rules = [{group: ("sg-host", "sg-built-in"), source: {group: "sg-pay"}}]' >"$STATE/cloud.json"
  [ -e "$STATE/router.nft" ] || outside nft list ruleset >"$STATE/router.nft"
  : >"$STATE/vpc.log"
  setsid "$simulator" --setup "$STATE/cloud.json" --listen "$address" --links "$NAME" --existing --host i-host \
    >>"$STATE/vpc.log" 2>&1 </dev/null &
  echo $! >"$STATE/vpc.pid"
  retry 60 grep -q "listens at" "$STATE/vpc.log" || { cat "$STATE/vpc.log" >&2; exit 1; }
}

instances() { outside curl --silent --show-error --fail --noproxy '*' "${@:2}" "http://$address/instances$1"; } # PATH CURL-OPTION...
launch() { jq --arg id "i-$1" 'first(.instances[] | select(.id == $id))' "$STATE/cloud.json" | instances '' --data-binary @-; }

# What the cloud's controller sets.
initialise() { # NODE
  retry 300 kubectl get "node/$1"
  kubectl patch node "$1" --patch "spec: {providerID: cn-hangzhou.i-$1}" >/dev/null
  kubectl label node "$1" --overwrite topology.kubernetes.io/{region=cn-hangzhou,zone=cn-hangzhou-i} \
    node.kubernetes.io/instance-type=$type >/dev/null
}

up() {
  [ "$TOPOLOGY" = routed ] || { echo "start a cluster with TOPOLOGY=routed first" >&2; exit 2; }
  is_running || start
  for node in $(all_nodes); do initialise "$node"; done
  jq -n --arg url "http://$address" \
    '{server: {extraEnv: [{name: (("ECS", "VPC", "STS", "ECS_METADATA") + "_ENDPOINT"), value: $url}]}}' >"$STATE/cloud-values.yaml"
}

down() {
  if is_running; then kill "$(cat "$STATE/vpc.pid")"; fi
  retry 60 has_ended
  if [ -e "$STATE/router.nft" ] && [ -e "/run/netns/$NAME-outside" ]; then
    outside nft "flush ruleset; include \"$STATE/router.nft\""
  fi
  rm -f "$STATE/vpc.pid" "$STATE/router.nft"
}

case ${1:-} in
  up) up ;;
  down) down ;;
  on) launch "$2"; "$HARNESS/node.sh" "$@"; initialise "$2" ;;
  off) "$HARNESS/node.sh" "$@" ;;
  destroy) "$HARNESS/node.sh" "$@"; instances "/i-$2" --request DELETE ;;
  *) echo "usage: vpc.sh up|down, or vpc.sh on|off|destroy NODE" >&2; exit 2 ;;
esac
