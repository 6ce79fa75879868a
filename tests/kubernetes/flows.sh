#!/bin/bash
# Promise: with the chart's defaults, `enrich` names the pod in an outside host's log although that host saw only the node's address,
# also after the pods are gone and the agents have restarted. Two pods that made the same call at once are both named, as uncertain.
# One value turns flows off, and then all candidates remain.
#
# flows.sh FOLDER: on a cluster of its own, with the programs in this folder. BERTH_KEEP_RUNS=1 keeps the cluster.
set -euo pipefail
programs=$(realpath "${1:?usage: flows.sh FOLDER}")
export NAME=${NAME:-flows-$$} NODES=2 CNI_BIN=none LEAN=1
# shellcheck source=tests/kubernetes/testing.sh
. "$(dirname "$0")/testing.sh"
# shellcheck source=tests/kubernetes/pods.sh
. "$HARNESS/pods.sh"
PATIENCE=300
CHART=$HARNESS/../../deploy/chart
HOST=203.0.113.1
LOG=$STATE/firewall.log

wait_for_rollouts() { kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout="${PATIENCE}s" >/dev/null; }
stop_load() { [ -z "${firewall:-}" ] || kill "$firewall"; }
call() { kubectl exec "$2" -- nc "$HOST" "$1" </dev/null; } # PORT POD
all_answer() { berthctl flows --output json | jq --exit-status 'all(.gaps[]; .cause != "no_answer")' >/dev/null; }
has_table() { on "$1" nft list table inet berth-flows >/dev/null 2>&1; }
lacks_table() { is_on "$1" && ! has_table "$1"; }

# Checks the names behind the source of all lines with this port. A name ends in ? if it is uncertain.
expect() { # PORT NAMES
  local lines
  lines=$(grep "DPT=$1" "$STATE/enriched.log")
  if grep -vF "=$2]" <<<"$lines"; then fail "port $1 was not called by $2"; fi
}
enrich() { berthctl enrich "$LOG" | tee "$STATE/enriched.log"; }

step "helm install"
start_cluster "$programs"
helm install berth "$CHART" --namespace berth --create-namespace --set 'subnets[0].cidr=10.144.0.0/16' >/dev/null
kubectl wait --for=condition=Ready node --all --timeout="${PATIENCE}s" >/dev/null
wait_for_rollouts
retry "$PATIENCE" berthctl login
retry "$PATIENCE" all_answer

step "three pods of n1 call an outside host"
nsenter --net="/run/netns/$NAME-outside" python3 "$HARNESS/firewall.py" 5432 6379 9200 443 >"$LOG" &
firewall=$!
for pod in orders cart search; do start_pod "$pod" n1 -- sleep 9999; done
retry "$PATIENCE" call 5432 orders
call 6379 cart
call 9200 search
in_parallel "orders cart" call 443

step "the pods are deleted, and the agents restart"
kubectl delete pods orders cart search >/dev/null
kubectl --namespace berth rollout restart daemonset/berth-agent >/dev/null
wait_for_rollouts
retry "$PATIENCE" all_answer
# An agent that was down reports that it may have missed denials. No allowed call may be missing.
berthctl flows "$HOST" --output json | jq --exit-status 'all(.gaps[]; .cause == "denials_full") and (.items | length) == 5' >/dev/null
enrich
expect 5432 default/orders
expect 6379 default/cart
expect 9200 default/search
expect 443 'default/cart?|default/orders?'

step "flows.enabled=false"
has_table n1
helm upgrade berth "$CHART" --namespace berth --reuse-values --set flows.enabled=false >/dev/null
wait_for_rollouts
for node in $(all_nodes); do retry "$PATIENCE" lacks_table "$node"; done
enrich
expect 5432 'node:n1|default/cart?|default/orders?|default/search?'

step "all as expected"
