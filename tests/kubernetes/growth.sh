#!/bin/bash
# Promise: the README's command works on one node, and its sole voter can be upgraded. With three nodes, pods start while the first
# server's node is off, and a static pod keeps its address. The way back to one server is refused until the members are removed.
#
# growth.sh FOLDER [helm|apply]: on a cluster of its own, with the programs in this folder. `apply` renders the chart without looking
# into the cluster, as Argo CD does. By default it runs both. BERTH_KEEP_RUNS=1 keeps the cluster.
set -euo pipefail
programs=$(realpath "${1:?usage: growth.sh FOLDER [helm|apply]}")
if [ $# = 1 ]; then
  "$0" "$1" helm
  exec "$0" "$1" apply
fi
tool=$2
export NAME=${NAME:-growth-$$} NODES=1 CNI_BIN=none LEAN=1
# shellcheck source=tests/kubernetes/testing.sh
. "$(dirname "$0")/testing.sh"
# shellcheck source=tests/kubernetes/pods.sh
. "$HARNESS/pods.sh"
PATIENCE=300
STATIC=--annotations=berth.io/static-address=keep
release=(berth "$HARNESS/../../deploy/chart" --namespace berth --set 'subnets[0].cidr=10.144.0.0/16')

deploy() { # [HELM-ARGUMENT...]
  if [ "$tool" = helm ]; then
    helm upgrade --install --wait "${release[@]}" "$@" >/dev/null
  else
    helm template --no-hooks "${release[@]}" "$@" | kubectl apply --filename - >/dev/null
  fi
}
recorded() { kubectl --namespace berth get configmap berth-members --output "jsonpath={.data.$1}"; }
has_members() { [ "$(recorded voters | wc -w) $(recorded learners | wc -w)" = "$1 $2" ]; } # VOTERS LEARNERS
servers() { kubectl --namespace berth get pods --selector app.kubernetes.io/component=server --output json | jq --exit-status ".items | $1"; }
has_pins() { servers "map(select(.metadata.annotations[\"karpenter.sh/do-not-disrupt\"])) | length == $1"; }
are_upgraded() { servers "map(select(.status.containerStatuses[0].ready and .metadata.labels.round == \"r$1\")) | length == $1"; }
upgrade() { # RUNNING-SERVERS
  release+=(--set "server.podLabels.round=r$1,operator.podLabels.round=r$1")
  deploy
  kubectl --namespace berth rollout status deployment/berth-operator --timeout="${PATIENCE}s" >/dev/null
  retry "$PATIENCE" are_upgraded "$1"
}
move_static_pod() { # NODE CALLER
  kubectl delete pod db >/dev/null
  start_pod db "$1" "$STATIC"
  [ "$(address_of db)" = "$static" ] || fail "its address was $static, and is $(address_of db)"
  retry "$PATIENCE" kubectl exec "$2" -- ping -c 1 -W 1 "$static"
}
add_node() { "$HARNESS/node.sh" on "$1"; retry "$PATIENCE" kubectl wait --for=condition=Ready "node/$1"; }
check() { retry "$PATIENCE" berthctl check || berthctl check; }

step "one node, installed by $tool"
start_cluster "$programs"
# The control plane is no Node, as in a managed cluster, so that the first server's node can be switched off.
hide_control_plane
kubectl create namespace berth >/dev/null
deploy
retry "$PATIENCE" kubectl wait --for=condition=Ready node/n1
start_pod db n1 "$STATIC"
static=$(address_of db)
retry "$PATIENCE" berthctl login
berthctl status | grep 'no redundancy'
retry "$PATIENCE" has_pins 1
kubectl drain n1 --dry-run=server --pod-selector app.kubernetes.io/component=server --timeout=30s >/dev/null
check

step "the sole voter is upgraded"
upgrade 1
start_pod on-n1 n1
move_static_pod n1 on-n1

step "a second node brings a learner, and both servers are upgraded"
add_node n2
retry "$PATIENCE" has_members 1 1
upgrade 2
move_static_pod n2 on-n1
has_members 1 1 || fail "two servers vote"
check

step "a third node brings three voters"
add_node n3
retry "$PATIENCE" has_members 3 0
retry "$PATIENCE" has_pins 0
kubectl --namespace berth rollout status statefulset,deployment --timeout="${PATIENCE}s" >/dev/null
if berthctl status | grep 'no redundancy'; then fail "three voters have no redundancy"; fi

step "replicas=1 is refused, and no workload changes"
generations() { kubectl --namespace berth get statefulset,deployment,daemonset --output 'jsonpath={.items[*].metadata.generation}'; }
before=$(generations)
if refusal=$(deploy --set replicas=1 2>&1); then fail "it was accepted"; fi
[[ $refusal == *'member remove'* ]] || fail "the refusal has no steps: $refusal"
[ "$(generations)" = "$before" ] || fail "a workload has changed"

step "the first server's node is switched off"
"$HARNESS/node.sh" off n1
start_pod on-n2 n2
move_static_pod n3 on-n2
has_members 3 0 || fail "the cluster has shrunk"

step "it returns, and the refusal's steps lead to one server"
"$HARNESS/node.sh" on n1
check
for member in berth-1 berth-2; do berthctl member remove "$member"; done
retry "$PATIENCE" has_members 1 0
deploy --set replicas=1
kubectl --namespace berth delete --ignore-not-found persistentvolumeclaim data-berth-1 data-berth-2 --timeout="${PATIENCE}s" >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout="${PATIENCE}s" >/dev/null
move_static_pod n1 on-n2
check

step "all as expected"
