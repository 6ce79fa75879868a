#!/bin/bash
# Promise: the commands of the guide for Alibaba Cloud give a network that carries packets on every path, in a shared and an exclusive pool.
#
# test-vpc.sh FOLDER: part of the stage `cluster` of `cargo xtask test`, with the programs in this folder. PROXY is kube-proxy's mode.
# Without BERTH_LONG=1 it tries only the shared pool; the path tests and the cloud's tests show the other steps.
set -euo pipefail
BERTH_BIN_DIR=$(realpath "${1:?usage: test-vpc.sh FOLDER}")
export BERTH_BIN_DIR NAME=${NAME:-vpc-$$} NODES=2 STACK=dual CNI_BIN=none TOPOLOGY=routed LEAN=1 PATIENCE=120
. "$(dirname "$0")/testing.sh"
cd "$HARNESS/../.."

# What the guide leaves to its reader.
export ALIBABA_CLOUD_ACCESS_KEY_ID=sim-key ALIBABA_CLOUD_ACCESS_KEY_SECRET=sim-secret
export VSWITCHES=vsw-i REPOSITORY=localhost/berth APP=localhost/busybox:1 NODE=n2 PAY_VSWITCH="vsw-j, ipv6Cidr: auto" PAY_GROUP=sg-pay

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
    is_here && is_code && (has_begun || $0 ~ from) { has_begun = 1; print }' deploy/docs/start/alibaba.md)
  eval "${commands:?the guide has no commands under $1}"
}

end_pods() { kubectl delete pods --selector paths >/dev/null; }
has_no_pods() { berthctl allocation list --output json | jq --exit-status '.items == []'; }
addresses_of() { kubectl get pod "$1" --output 'jsonpath={.status.podIPs[*].ip}'; }
runs_on() { [ "$(kubectl get pod "$1" --output 'jsonpath={.spec.nodeName} {.status.phase}')" = "$2 Running" ]; }
move_db() { # NODE
  local before address
  before=$(addresses_of db-0)
  kubectl patch statefulset db --patch "spec: {template: {spec: {nodeSelector: {kubernetes.io/hostname: $1}}}}" >/dev/null
  kubectl rollout status statefulset/db --timeout=300s >/dev/null
  retry "$PATIENCE" runs_on db-0 "$1"
  [ "$(addresses_of db-0)" = "$before" ] || { echo "its addresses were $before, and are $(addresses_of db-0)"; exit 1; }
  for address in $before; do retry "$PATIENCE" outside busybox ping -c 1 -W 2 "$address"; done
}
schedule_only_on() { # NODE
  kubectl cordon --selector "kubernetes.io/hostname!=$1" >/dev/null
  kubectl uncordon "$1" >/dev/null
}
# The pod itself gives the verdict, so that a kubectl that fails does not look like a denial.
ping_is() { # answered|dropped POD ADDRESS
  [ "$(kubectl exec "$2" -- sh -c "ping -c 1 -W 2 $3 >/dev/null && echo answered || echo dropped")" = "$1" ]
}
host_answers_only_pay() { # NODE: where pay-0 and db-0 run
  local host
  retry "$PATIENCE" runs_on pay-0 "$1"
  runs_on db-0 "$1"
  [ "$(addresses_of pay-0)" = "$pay" ] || fail "pay-0 had $pay, and has $(addresses_of pay-0)"
  host=$(ip -netns "$NAME-i-host" -json address show eth0 scope global | jq -r '[.[].addr_info[].local | values] | join(" ")')
  [[ $host = *.*\ *:* ]] || fail "the host lacks a family: $host"
  in_parallel "$host" retry "$PATIENCE" ping_is answered pay-0
  in_parallel "$host" ping_is dropped db-0 || fail "the host answers an ordinary pod"
}
drain_pay() { # FROM TO
  schedule_only_on "$2"
  kubectl drain "$1" --pod-selector app=pay --timeout=2m >/dev/null
}
is_in_pool() { [[ $(berthctl node show "$1") =~ pool:\ +$2 ]]; }
fill_is() { # RUNNING UNSCHEDULABLE
  [ "$(kubectl get pods --selector app=fill --output json | jq -r '[.items[].status] |
    [map(select(.phase == "Running")), map(select(.conditions[0].reason == "Unschedulable")) | length] | @sh')" = "$*" ]
}
remove_berth() {
  guide Remove 2>&1 | tee "$STATE/uninstall.log"
  if grep "left in your cloud account" "$STATE/uninstall.log"; then exit 1; fi
  for node in $(all_nodes); do retry "$PATIENCE" is_clean "$node" || { leftovers_of "$node"; exit 1; }; done
}
warns_of_enis() {
  [[ $(kubectl --namespace berth exec deployment/berth-operator -- berth-operator warn-of-enis berth 2>&1) = *"ENIs are left"* ]]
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

step "every path on shared ENIs"
"$HARNESS/paths.sh"

if ! is_long_run; then
  step "the guide's removal leaves no ENI"
  has_bpf n1
  retry "$PATIENCE" warns_of_enis
  kubectl delete statefulset db --cascade=foreground >/dev/null
  end_pods
  remove_berth
  step "all as expected"
  exit
fi

step "a NetworkPolicy, and the static pod's move"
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

step "the guide's pod with its own address, vSwitch and security group, on a shared node"
schedule_only_on n1
guide "7. A pod's own vSwitch and security group" >/dev/null
pay=$(addresses_of pay-0)
[[ $pay = 10.2.* ]] || fail "pay-0 has $pay, which is not of its vSwitch"
host_answers_only_pay n1

step "both static pods move into the exclusive pool"
drain_pay n1 n2
move_db n2
host_answers_only_pay n2
drain_pay n2 n1
move_db n1
host_answers_only_pay n1
drain_pay n1 n2
move_db n2
host_answers_only_pay n2
kubectl uncordon --selector kubernetes.io/hostname >/dev/null

step "of five more pods, n2's seven ENIs have room for four"
kubectl create deployment fill --image "$APP" --replicas 0 >/dev/null
kubectl patch deployment fill --patch 'spec: {replicas: 5, template: {spec: {nodeSelector: {berth.io/pool: databases}}}}' >/dev/null
retry 180 fill_is 4 1
kubectl delete deployment fill --cascade=foreground >/dev/null

step "berthctl check --cloud"
retry "$PATIENCE" berthctl check --cloud || berthctl check --cloud

step "DataPath V1"
has_bpf n1
switch_data_path v1
retry "$PATIENCE" lacks_bpf n1
"$HARNESS/paths.sh"

step "helm uninstall warns of the ENIs"
kubectl delete statefulset db pay --cascade=foreground >/dev/null
end_pods
helm uninstall berth --namespace berth --wait >"$STATE/uninstall.log" 2>&1
retry "$PATIENCE" lacks_bpf n1
grep "ENIs are left" "$STATE/uninstall.log"

step "after another install, the guide's removal leaves none"
guide "4. Install" '^helm' >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=300s >/dev/null
remove_berth

step "all as expected"
