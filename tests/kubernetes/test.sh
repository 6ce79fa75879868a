#!/bin/bash
# Promise: on nodes that have no CNI plugin and share neither link nor zone, the chart without values carries packets on every path.
#
# test.sh FOLDER [HELM-ARGUMENT...]: part of the stage `cluster` of `cargo xtask test`, with the programs in this folder.
# It removes its cluster at the end, unless BERTH_KEEP_RUNS=1. With BERTH_LONG=1 it also stops kube-proxy, and switches to V1 and V2.
set -euo pipefail
programs=$(realpath "${1:?usage: test.sh FOLDER [HELM-ARGUMENT...]}")
values=("${@:2}")
export NAME=${NAME:-test-$$} NODES=2 STRICT=1 LEAN=1 STACK=dual CNI_BIN=none TOPOLOGY=${TOPOLOGY:-routed} PATIENCE=120
if ! unshare --net ip link add probe type vxlan id 1 dstport 4789 2>/dev/null; then
  echo "NOTE: this kernel has no VXLAN, so the nodes share a link and use direct routes"
  TOPOLOGY=lan
  values+=(--set network.mode=direct)
fi
. "$(dirname "$0")/testing.sh"

set_pod_security() { kubectl label --overwrite namespace berth "pod-security.kubernetes.io/enforce=$1" >/dev/null 2>&1; }

# Like a node of k3d or one without systemd: no machine id, no shared mounts, and a /var/run that is not /run.
strip_node() { # NODE
  # shellcheck disable=SC2016 # the node's shell expands it
  on "$1" sh -ec 'rm /etc/machine-id; mount --make-rprivate /
    mkdir /run/var; mount -t tmpfs tmpfs /run/var; cd /run/var; mkdir run
    for folder in $(find /var -mindepth 1 -maxdepth 1 -type d -not -name run -printf "%f "); do mkdir "$folder"; mount --rbind "/var/$folder" "$folder"; done
    mount --move /run/var /var'
}
counts_fast_packets() { # NODE
  local agent
  agent=$(kubectl --namespace berth get pods --selector app.kubernetes.io/component=agent --field-selector "spec.nodeName=$1" --output name)
  answers_from n2 client "${before%% *}"
  kubectl --namespace berth exec "$agent" --container agent -- berth-agent inspect | grep -E '[1-9][0-9]* +fast path: '
}

start_static_pod() { # NODE
  kubectl apply --filename - >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: {name: static, annotations: {berth.io/static-address: never}}
spec:
  nodeSelector: {kubernetes.io/hostname: $1}
  containers:
  - name: web
    image: localhost/busybox:1
    command: [sh, -c, 'mkdir /www; echo $1 >/www/index.html; trap exit TERM; httpd -f -p 80 -h /www & wait']
END
  kubectl wait --for=condition=Ready pod/static --timeout=120s >/dev/null
}
static_addresses() { kubectl get pod static --output 'jsonpath={.status.podIPs[*].ip}'; }
# The pods client and far are those of paths.sh, one on each worker.
reach_static_pod() { # NODE
  for address in $(static_addresses); do
    for caller in client far; do retry "$PATIENCE" answers_from "$1" "$caller" "$address"; done
  done
}

cluster_ips() { kubectl get service "$1" --output 'jsonpath={.spec.clusterIPs[*]}'; }
start_opted_out_pod() {
  kubectl run opted-out --image localhost/busybox:1 --annotations berth.io/socket-services=false \
    --overrides '{"spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 0}}' -- sleep 9999 >/dev/null
  kubectl wait --for=condition=Ready pod/opted-out --timeout=120s >/dev/null
}

# Two pods stay until the clean-up, and one comes and goes. No threshold is about time.
run_load_test() {
  local namespaces
  cat >"$STATE/load.toml" <<END
kind = "churn"
nodes = 2
seconds = 1
deployment = [{ replicas = 2 }]
jobs = [{ pods = 1, run_seconds = 0.1 }]
END
  outside env -u HTTPS_PROXY -u https_proxy "$programs/berth-loadtest" kubernetes --scenario "$STATE/load.toml" --yes \
    --image localhost/busybox:1 --pod-timeout 120s --json "$STATE/load.json" --html "$STATE/load.html"
  jq --exit-status '.rounds[0].latency | [."ADD initial", .ADD, .DEL | .count] == [2, 1, 1]' "$STATE/load.json" >/dev/null
  grep -q "Latency of ADD" "$STATE/load.html"
  namespaces=$(kubectl get namespaces --output name)
  [[ $namespaces != *berth-loadtest-* ]]
}

# Leaves the operator down. The verdict depends on how old its last facts are, so it does not count here.
check_without_operator() {
  local report
  kubectl --namespace berth scale deployment/berth-operator --replicas=0 >/dev/null
  retry "$PATIENCE" has_no_pods operator
  rm -r "$STATE/config"
  report=$(berthctl check --output json) || true
  [ "$(jq '[.replicas[] | select(.answered)] | length' <<<"$report")" = 3 ] || fail "the check did not hear three servers: $report"
  if berthctl node list 2>/dev/null; then fail "the control: there still is a login"; fi
}

step "three nodes in three zones, dual stack, topology $TOPOLOGY"
start_cluster "$programs"
for node in $(all_nodes); do kubectl label node "$node" "topology.kubernetes.io/zone=zone-$node" >/dev/null; done
strip_node n2
move_cni_folders "${K3S_FOLDERS[@]}" n1
kubectl create namespace berth >/dev/null
set_pod_security privileged
kubectl --namespace berth create quota limits --hard requests.cpu=8,requests.memory=8Gi,limits.cpu=40,limits.memory=40Gi >/dev/null

step "helm install"
helm install berth "$HARNESS/../../deploy/chart" --namespace berth "${values[@]}" >/dev/null
kubectl wait --for=condition=Ready node --all --timeout=240s >/dev/null

step "every path"
"$HARNESS/paths.sh"

step "a pod's loopback"
answers_from ok client 127.0.0.1

step "a static pod moves from n1 to n2"
start_static_pod n1
before=$(static_addresses)
reach_static_pod n1
kubectl delete pod static >/dev/null
start_static_pod n2
[ "$(static_addresses)" = "$before" ] || { echo "its addresses were $before, and are $(static_addresses)"; exit 1; }
reach_static_pod n2

step "the default data path is fast"
in_parallel "n1 n2" retry "$PATIENCE" counts_fast_packets

step "kubectl berth connectivity"
berthctl connectivity --timeout "${PATIENCE}s"

step "berthctl check"
retry "$PATIENCE" berthctl login
# What the agents saw while the nodes started passes with their next probes.
retry "$PATIENCE" berthctl check || berthctl check

step "a NetworkPolicy"
try_policy

step "flows are recorded by default"
[ -n "$(berthctl flows default/client --filter to=default/far,port=80,verdict=allowed --output name)" ]

step "a load test with real pods"
run_load_test

read -ra services <<<"$(cluster_ips far)"
if is_long_run; then
  step "Services without kube-proxy"
  start_opted_out_pod
  for address in "${services[@]}"; do retry "$PATIENCE" answers_from ok opted-out "$address"; done
  stop_kube_proxy n1
  retry "$PATIENCE" on n1 nft list table inet berth-nat-bypass
  for address in "${services[@]}"; do
    for caller in client opted-out; do retry "$PATIENCE" answers_from ok "$caller" "$address"; done
  done
  kubectl expose pod near --name late --port 80 >/dev/null
  retry "$PATIENCE" answers_from ok client "$(cluster_ips late)"
  start_kube_proxy n1
  retry "$PATIENCE" answers_from ok opted-out "${services[0]}"

  step "V1 on the running cluster"
  switch_data_path v1
  for node in $(all_nodes); do retry "$PATIENCE" lacks_bpf "$node"; done
  "$HARNESS/paths.sh"

  step "V2 on the running cluster"
  switch_data_path v2
  for node in $(all_nodes); do retry "$PATIENCE" has_bpf "$node"; done
  "$HARNESS/paths.sh"
fi

if [ -z "${BERTH_KEEP_RUNS:-}" ]; then
  step "kubectl berth check, without the operator and without a login"
  check_without_operator

  step "helm uninstall, after Pod Security was tightened"
  finalizers() { kubectl get vswitches --output 'jsonpath={.items[*].metadata.finalizers}'; }
  [ -n "$(finalizers)" ]
  set_pod_security baseline
  helm uninstall berth --namespace berth --timeout 180s >/dev/null
  [ -z "$(finalizers)" ]
  for node in $(all_nodes); do lacks_bpf "$node" || { bpf_of "$node"; exit 1; }; done

  step "pods keep their network, and the last one takes the rest along"
  retry "$PATIENCE" answers_from ok client "${services[0]}"
  [ -n "$(leftovers_of n1)" ]
  kubectl delete pods --all --now --wait=false >/dev/null
  for node in $(all_nodes); do retry 240 is_clean "$node" || { leftovers_of "$node"; exit 1; }; done
fi

step "all as expected"
