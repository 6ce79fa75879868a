#!/bin/bash
# Promise: with the chart's default values, each pod has the address that its owner declared, or a finding says how to get it.
#
# owners.sh FOLDER [guide|SEED ...] plays on the overlay, and owners.sh FOLDER vpc SEED ... in a simulated VPC, with the programs in this
# folder. By default it runs the guide and five seeds, two in the VPC, and then platform.sh. It only sets the cluster up: owners/README.md
# describes the play. With BERTH_KEEP_RUNS=1 and the NAME of a kept cluster, it goes on there with these programs.
# OUTAGES="off hang freeze", or some of these, replaces the steps that a seed draws.
set -euo pipefail
programs=$(realpath "${1:?usage: owners.sh FOLDER [guide|SEED ...], or owners.sh FOLDER vpc SEED ...}")
shift
if [ $# = 0 ]; then
  "$0" "$programs" guide 1 2 3 4 5
  NAME=${NAME:+$NAME-vpc} "$0" "$programs" vpc 1 2
  NAME=${NAME:+$NAME-team} "$(dirname "$0")/platform.sh" "$programs" overlay 81
  NAME=${NAME:+$NAME-team-vpc} exec "$(dirname "$0")/platform.sh" "$programs" vpc 16
fi
[[ "$* " =~ ^(((guide|[0-9]+)\ )+|vpc\ ([0-9]+\ )+)$ ]] ||
  { echo "cannot play $*; name the word guide or seeds such as 17, or the word vpc and then seeds" >&2; exit 2; }
export TOPOLOGY=lan
if [ "$1" = vpc ]; then
  export TOPOLOGY=routed BERTH_BIN_DIR=$programs SPARE_NODES=n3
  shift
fi
wanted_topology=$TOPOLOGY
export NAME=${NAME:-owners-$$} NODES=2 CNI_BIN=none LEAN=1 EVICT_AFTER=${EVICT_AFTER:-10} MAY_REUSE=${BERTH_KEEP_RUNS:-}
. "$(dirname "$0")/testing.sh"
CHART=$HARNESS/../../deploy/chart
[ "$TOPOLOGY" = "$wanted_topology" ] || { echo "the kept cluster $NAME has the other network; choose another NAME" >&2; exit 2; }

is_in_vpc() { [ "$TOPOLOGY" = routed ]; }
fingerprint() { cat "$programs"/berth{d,ctl,-agent,-cni,-operator} | cksum | cut -d' ' -f1; }

# The owners try the remedies that Berth prints for early pods, so the operator must not evict those first.
install_berth() {
  local manual=--set=operator.evictEarlyPods=false
  start_cluster "$programs"
  if is_in_vpc; then
    "$HARNESS/vpc.sh" up
    kubectl create namespace berth >/dev/null
    create_cloud_secret
    helm install berth "$CHART" --namespace berth --values "$STATE/cloud-values.yaml" --set "network.cgroup=/$NAME-\$(NODE)" \
      --set 'cloud.vSwitches={vsw-i}' --set cloud.credentialsSecret=berth-cloud "$manual" >/dev/null
  else
    helm install berth "$CHART" --namespace berth --create-namespace --set 'subnets[0].cidr=10.144.0.0/16' "$manual" >/dev/null
  fi
}

# A failed play leaves its nodes as they were.
restore_nodes() {
  "$HARNESS/node.sh" destroy n3
  "$HARNESS/up.sh" >/dev/null
  in_parallel "n1 n2" "$HARNESS/node.sh" resume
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
  local outage first=pods second='cidr: 10.89.0.0/16' options=(--power "$HARNESS/node.sh")
  if is_in_vpc; then first=vsw-i second='cloudID: vsw-j' options=(--power "$HARNESS/vpc.sh" --needs-taint); fi
  for outage in ${OUTAGES:-}; do options+=(--outage "$outage"); done
  kubectl apply --filename - >/dev/null <<END
apiVersion: berth.io/v1beta1
kind: VSwitch
metadata: {name: second}
spec: {$second}
END
  kubectl wait --for=condition=Ready vswitches.berth.io --all --timeout=120s >/dev/null
  as_user python3 -B "$HARNESS/owners/play.py" --seed "$1" --vswitches "$first" second --spare-node n3 "${options[@]}"
  if is_in_vpc; then retry 120 berthctl check --cloud || berthctl check --cloud; fi
}

tag=$(fingerprint)
if [ -e "$STATE/fingerprint" ]; then
  step "the kept cluster $NAME"
  restore_nodes
  [ "$(<"$STATE/fingerprint")" = "$tag" ] || upgrade_berth "$tag"
else
  step "an install on three nodes"
  install_berth
fi
echo "$tag" >"$STATE/fingerprint"
kubectl wait --for=condition=Ready node --all --timeout=400s >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=400s >/dev/null
retry 120 berthctl login

for part; do
  if [ "$part" = guide ]; then
    step "the guide"
    as_user "$HARNESS/owners/guide.sh"
  else
    step "seed $part"
    play "$part"
  fi
done
step "all as expected"
