#!/bin/bash
# Promise: with the chart's defaults, a restart of all agents and the operator fails no call of a pod that holds 500 connections to a
# Service and makes 200 new calls a second. Neither that, nor an upgrade or its rollback, breaks one of those connections.
#
# restarts.sh FOLDER [EARLIER-FOLDER EARLIER-CHART]: on a cluster of its own, with the programs in this folder. With an earlier release's
# programs and chart, it installs those, and upgrades and rolls back instead of restarting. BERTH_KEEP_RUNS=1 keeps the cluster.
set -euo pipefail
[[ $# == [13] ]] || { echo "usage: restarts.sh FOLDER [EARLIER-FOLDER EARLIER-CHART]" >&2; exit 2; }
programs=$(realpath "$1")
earlier_programs=${2:+$(realpath "$2")}
earlier_chart=${3:+$(realpath "$3")}
export NAME=${NAME:-restarts-$$} NODES=2 CNI_BIN=none LEAN=1
# shellcheck source=tests/kubernetes/testing.sh
. "$(dirname "$0")/testing.sh"
# shellcheck source=tests/kubernetes/pods.sh
. "$HARNESS/pods.sh"
PATIENCE=300
CHART=$HARNESS/../../deploy/chart
# In seconds. Conntrack forgets a connection after 120 s if it has seen only the SYN.
AGEING=130
# In seconds. An agent is ready before it has taken over all of its node.
AFTERMATH=15

wait_for_rollouts() { kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout="${PATIENCE}s" >/dev/null; }
install_chart() { # CHART [HELM-ARGUMENT...]
  helm install berth "$@" --namespace berth --create-namespace \
    --set 'subnets[0].cidr=10.144.0.0/16' --set "network.cgroup=/$NAME-\$(NODE)" >/dev/null
  kubectl wait --for=condition=Ready node --all --timeout="${PATIENCE}s" >/dev/null
  wait_for_rollouts
}

inspect() { # NODE
  local agent
  agent=$(kubectl --namespace berth get pods --selector app.kubernetes.io/component=agent --field-selector "spec.nodeName=$1" --output name)
  kubectl --namespace berth exec "$agent" --container agent -- berth-agent inspect
}
fast_packets() { inspect "$1" | awk '/[0-9] +fast path: / { sum += $1 } END { print sum + 0 }'; } # NODE
counts_fast_packets() { # NODE
  local before
  before=$(fast_packets "$1") && (($(fast_packets "$1") > before))
}
# A socket that the agent has translated shows the backend, also in TIME_WAIT. Those of busybox's nc are left to kube-proxy.
is_translated() { # POD
  kubectl exec "$1" -- sh -c "timeout 1 wget -qO- http://$cluster_ip:8080/; netstat -tn" | grep -F " $(address_of server):8080 "
}
is_client_calling() { kubectl exec client -- netstat -tln | grep -F 127.0.0.1:9000; }

# Lets the load go on, and sets `report` to what the client has seen since the last one. Fails if an open connection has broken.
watch_load() { # SECONDS busy|all
  report=$(kubectl exec client -- sh -c "echo $1 $2 | nc 127.0.0.1 9000" | grep .) || fail "the client gives no report: $(kubectl logs client)"
  jq --raw-output 'def causes: if .failed > 0 then " \(.errors)" else "" end;
    "        \(.calls.failed) of \(.calls.count) calls failed\(.calls | causes), \(.calls.stalled) stalled, and the slowest took \(.calls.slowest_s) s",
    "        \(.broken) open connections are broken\(.questions | causes), and the slowest answer took \(.questions.slowest_s) s"' <<<"$report"
  [ "$(jq .broken <<<"$report")" = 0 ] || fail "open connections have broken"
}
# Stalled calls are only shown. A call through kube-proxy may meet the server's TIME_WAIT socket of a direct one, whose timestamps
# differ. TCP then repeats the SYN, nearly always at once.
check_calls() { [ "$(jq .calls.failed <<<"$report")" = 0 ] || fail "calls have failed"; }
# Without the fast path, the other checks would prove little.
check_fast_path() { in_parallel "n1 n2" retry "$PATIENCE" counts_fast_packets; }

restart() {
  step "all agents and the operator restart"
  kubectl --namespace berth rollout restart daemonset/berth-agent deployment/berth-operator >/dev/null
  wait_for_rollouts
  watch_load "$AFTERMATH" all
  check_calls
  check_fast_path
}

# Failed calls are only shown, because the earlier agent, or what it has left in conntrack, may be their cause.
upgrade_and_roll_back() {
  step "helm upgrade"
  helm upgrade berth "$CHART" --namespace berth --reuse-values --set image.tag= >/dev/null
  wait_for_rollouts
  watch_load "$AFTERMATH" all
  check_fast_path

  step "$AGEING s of load on the new release"
  watch_load "$AGEING" busy

  step "helm rollback"
  helm rollback berth --namespace berth >/dev/null
  wait_for_rollouts
  watch_load "$AFTERMATH" all
  check_fast_path
}

step "three nodes, and the chart's defaults"
if [ -n "$earlier_programs" ]; then
  mkdir -p "$STATE/images"
  "$HARNESS/image.sh" "$earlier_programs" earlier >"$STATE/images/earlier.tar"
  start_cluster "$programs"
  install_chart "$earlier_chart" --set image.tag=earlier
else
  start_cluster "$programs"
  install_chart "$CHART"
fi

step "a Service, and its client on another node"
start_python "$HARNESS/restarts.py" server n2 server
kubectl expose pod server --port 8080 >/dev/null
cluster_ip=$(kubectl get service server --output 'jsonpath={.spec.clusterIP}')
start_pod probe n1
retry "$PATIENCE" is_translated probe
start_python "$HARNESS/restarts.py" client n1 client "$cluster_ip"
retry "$PATIENCE" is_client_calling
check_fast_path

step "$AGEING s of load"
watch_load "$AGEING" busy
check_calls

if [ -n "$earlier_programs" ]; then upgrade_and_roll_back; else restart; fi

step "all as expected"
