#!/bin/bash
# Promise: the commands of the guide for Alibaba Cloud give a network that carries packets on every path, in a shared and an exclusive pool.
#
# test-vpc.sh FOLDER: part of the stage `cluster` of `cargo xtask test`, with the programs in this folder. PROXY is kube-proxy's mode.
# With BERTH_LONG=1 it tries the paths with DataPath V2 too.
set -euo pipefail
BERTH_BIN_DIR=$(realpath "${1:?usage: test-vpc.sh FOLDER}")
export BERTH_BIN_DIR NAME=${NAME:-vpc-$$} NODES=2 STACK=dual CNI_BIN=none TOPOLOGY=routed LEAN=1 PATIENCE=120
. "$(dirname "$0")/testing.sh"
cd "$HARNESS/../.."

# What the guide leaves to its reader.
export ALIBABA_CLOUD_ACCESS_KEY_ID=sim-key ALIBABA_CLOUD_ACCESS_KEY_SECRET=sim-secret
export VSWITCHES=vsw-i REPOSITORY=localhost/berth APP=localhost/busybox:1 NODE=n2

# An install also gets the simulator's endpoints, what this machine's shared cgroup tree needs, and a webhook that outlasts its stalls.
helm() {
  if [ "$1" = install ]; then
    set -- "$@" --values "$STATE/cloud-values.yaml" --set cloud.ipv6=true --set "network.cgroup=/$NAME-\$(NODE)" \
      --set 'operator.extraEnv[0].name=BERTH_TEST_PATIENT,operator.extraEnv[0].value=yes'
  fi
  outside helm "$@"
}
kubectl() {
  case $* in
    # The servers may still elect a leader, and the agents still report their last DELs.
    "berth login") retry "$PATIENCE" berthctl login ;;
    "berth cloud release") retry "$PATIENCE" has_no_pods; berthctl cloud release --yes ;;
    "berth "*) berthctl "${@:2}" ;;
    *) outside kubectl "$@" ;;
  esac
}
guide() { # HEADING [PATTERN]: runs the section's commands, or those from the line that matches
  local commands
  commands=$(awk -v heading="## $1" -v from="${2:-.}" '/^## / { is_here = $0 == heading } /^```/ { is_code = $0 == "```sh"; next }
    is_here && is_code && (has_begun || $0 ~ from) { has_begun = 1; print }' deploy/docs/alibaba.md)
  eval "${commands:?the guide has no commands under $1}"
}

end_pods() { kubectl delete pods --selector paths >/dev/null; }
has_no_pods() { berthctl allocation list --output json | jq --exit-status '.items == []'; }
db_addresses() { kubectl get pod db-0 --output 'jsonpath={.status.podIPs[*].ip}'; }
db_runs_on() { [ "$(kubectl get pod db-0 --output 'jsonpath={.spec.nodeName} {.status.phase}')" = "$1 Running" ]; }
move_db() { # NODE
  local before address
  before=$(db_addresses)
  kubectl patch statefulset db --patch "spec: {template: {spec: {nodeSelector: {kubernetes.io/hostname: $1}}}}" >/dev/null
  kubectl rollout status statefulset/db --timeout=300s >/dev/null
  retry "$PATIENCE" db_runs_on "$1"
  [ "$(db_addresses)" = "$before" ] || { echo "its addresses were $before, and are $(db_addresses)"; exit 1; }
  for address in $before; do retry "$PATIENCE" outside busybox ping -c 1 -W 2 "$address"; done
}
is_in_pool() { [[ $(berthctl node show "$1") =~ pool:\ +$2 ]]; }
fill_is() { # RUNNING UNSCHEDULABLE
  [ "$(kubectl get pods --selector app=fill --output json | jq -r '[.items[].status] |
    [map(select(.phase == "Running")), map(select(.conditions[0].reason == "Unschedulable")) | length] | @sh')" = "$*" ]
}

step "three instances in a VPC, dual stack, kube-proxy with $PROXY"
start_cluster "$BERTH_BIN_DIR"
"$HARNESS/vpc.sh" up
# As without a cloud controller.
kubectl label node n1 topology.kubernetes.io/zone- node.kubernetes.io/instance-type- >/dev/null

step "the guide's install"
guide "4. Install" >/dev/null
guide "5. A static pod"
retry "$PATIENCE" berthctl login
kubectl wait node/n1 --for='jsonpath={.metadata.labels.topology\.kubernetes\.io/zone}=cn-hangzhou-i' --timeout=90s >/dev/null

step "every path on shared ENIs, and a NetworkPolicy"
"$HARNESS/paths.sh"
try_policy
move_db n1
end_pods

step "n2 moves into an exclusive pool"
guide "6. Another pool" >/dev/null
retry 180 is_in_pool n2 databases

step "every path from exclusive pods to a shared one"
"$HARNESS/paths.sh" n2 n1
end_pods

step "every path from shared pods to an exclusive one"
"$HARNESS/paths.sh"

step "the static pod moves into the exclusive pool"
move_db n2

step "of six more pods, n2's seven ENIs have room for five"
kubectl create deployment fill --image "$APP" --replicas 0 >/dev/null
kubectl patch deployment fill --patch 'spec: {replicas: 6, template: {spec: {nodeSelector: {berth.io/pool: databases}}}}' >/dev/null
retry 180 fill_is 5 1
kubectl delete deployment fill --cascade=foreground >/dev/null

step "berthctl check --cloud"
retry "$PATIENCE" berthctl check --cloud || berthctl check --cloud

if is_long_run; then
  step "DataPath V2"
  switch_data_path v2
  retry "$PATIENCE" has_bpf n1
  "$HARNESS/paths.sh"
fi

step "helm uninstall warns of the ENIs"
kubectl delete statefulset db --cascade=foreground >/dev/null
end_pods
helm uninstall berth --namespace berth --wait >"$STATE/uninstall.log" 2>&1
grep "ENIs are left" "$STATE/uninstall.log"

step "after another install, the guide's removal leaves none"
guide "4. Install" '^helm' >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=300s >/dev/null
guide Remove 2>&1 | tee "$STATE/uninstall.log"
if grep "left in your cloud account" "$STATE/uninstall.log"; then exit 1; fi
for node in $(all_nodes); do retry "$PATIENCE" is_clean "$node" || { leftovers_of "$node"; exit 1; }; done

step "all as expected"
