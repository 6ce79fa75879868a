#!/bin/bash
# Promise: with the chart's default values, each pod has the address that its owner declared, or a finding says how to get it.
#
# owners.sh FOLDER [guide|SEED ...], with the programs in this folder; by default the guide and five seeds. It only sets the cluster up:
# owners/README.md describes the play. With BERTH_KEEP_RUNS=1 and the NAME of a kept cluster, it goes on there with these programs.
set -euo pipefail
programs=$(realpath "${1:?usage: owners.sh FOLDER [guide|SEED ...]}")
shift
[ $# != 0 ] || set -- guide 1 2 3 4 5
for part; do
  [[ $part =~ ^(guide|[0-9]+)$ ]] || { echo "$part is neither the word guide nor a seed such as 17" >&2; exit 2; }
done
export NAME=${NAME:-owners-$$} NODES=2 CNI_BIN=none LEAN=1 EVICT_AFTER=${EVICT_AFTER:-10} MAY_REUSE=${BERTH_KEEP_RUNS:-}
. "$(dirname "$0")/testing.sh"
CHART=$HARNESS/../../deploy/chart

fingerprint() { cat "$programs"/berth{d,ctl,-agent,-cni,-operator} | cksum | cut -d' ' -f1; }
as_owner() { outside env XDG_CONFIG_HOME="$STATE/config" PATH="$STATE/plugins:$K8S_BIN:$PATH" "$@"; }

install_berth() {
  start_cluster "$programs"
  helm install berth "$CHART" --namespace berth --create-namespace --set 'subnets[0].cidr=10.88.0.0/16' >/dev/null
}

# A failed play leaves its nodes as they were.
restore_nodes() {
  "$HARNESS/node.sh" destroy n3
  "$HARNESS/up.sh" >/dev/null
  kubectl delete node n3 --ignore-not-found >/dev/null
  kubectl patch node n1 n2 --patch 'spec: {unschedulable: false, taints: []}' >/dev/null
}

upgrade_berth() { # TAG
  "$HARNESS/image.sh" "$programs" "$1" >"$STATE/new.tar"
  "$HARNESS/load.sh" "$STATE/new.tar" >/dev/null
  ln -sf "$programs/berthctl" "$STATE/plugins/kubectl-berth"
  helm upgrade berth "$CHART" --namespace berth --reuse-values --set-string "image.tag=$1" >/dev/null
}

play() { # SEED
  kubectl apply --filename - >/dev/null <<END
apiVersion: berth.io/v1beta1
kind: VSwitch
metadata: {name: second}
spec: {cidr: 10.89.0.0/16}
END
  as_owner python3 -B "$HARNESS/owners/play.py" --seed "$1" --vswitches pods second --power "$HARNESS/node.sh" --spare-node n3
}

tag=$(fingerprint)
if [ -e "$STATE/fingerprint" ]; then
  step "the kept cluster $NAME"
  restore_nodes
  [ "$(<"$STATE/fingerprint")" = "$tag" ] || upgrade_berth "$tag"
else
  step "the default install on three nodes"
  install_berth
fi
echo "$tag" >"$STATE/fingerprint"
kubectl wait --for=condition=Ready node --all --timeout=400s >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=400s >/dev/null
retry 120 berthctl login

for part; do
  if [ "$part" = guide ]; then
    step "the guide"
    as_owner "$HARNESS/owners/guide.sh"
  else
    step "seed $part"
    play "$part"
  fi
done
step "all as expected"
