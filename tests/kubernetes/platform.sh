#!/bin/bash
# Promise: while a platform team replaces, reimages and loses nodes and restores etcd, every drain ends and
# static pods keep their addresses, with no Berth command.
#
# platform.sh FOLDER overlay|vpc SEED [EARLIER-FOLDER EARLIER-CHART]: on a cluster of its own, with the programs in this folder. Given an
# earlier release, it installs that one, and begins with `helm upgrade`. MOVES="surge zero" replaces the seed's order, and
# BERTH_KEEP_RUNS=1 keeps the cluster. This script only sets the cluster up: owners/README.md describes the play.
set -euo pipefail
[[ "$# ${2:-} ${3:-}" =~ ^[35]\ (overlay|vpc)\ [0-9]+$ ]] ||
  { echo "usage: platform.sh FOLDER overlay|vpc SEED [EARLIER-FOLDER EARLIER-CHART]" >&2; exit 2; }
programs=$(realpath "$1")
network=$2
first_programs=$(realpath "${4:-$1}")
read -ra moves <<<"${MOVES:-}"
export NAME=${NAME:-platform-$$} NODES=1 CNI_BIN=none LEAN=1 TOPOLOGY=lan
[ "$network" = overlay ] || TOPOLOGY=routed
. "$(dirname "$0")/testing.sh"
CHART=$HARNESS/../../deploy/chart
# The nodes share one cgroup tree, so each agent gets its node's part.
values=(--set "network.cgroup=/$NAME-\$(NODE),image.tag=first")
options=(--chart "$CHART" --seed "$3" --moves "${moves[@]}")

step "one node, $network"
start_cluster "$first_programs" first
kubectl create namespace berth >/dev/null
if [ "$network" = vpc ]; then
  BERTH_BIN_DIR=$programs SPARE_NODES=$(echo n{2..30}) "$HARNESS/vpc.sh" up
  create_cloud_secret
  values+=(--values "$STATE/cloud-values.yaml" --set 'cloud.vSwitches={vsw-i},cloud.credentialsSecret=berth-cloud')
  options+=(--power "$HARNESS/vpc.sh" --vswitch vsw-i)
else
  values+=(--set 'subnets[0].cidr=10.144.0.0/16')
  options+=(--power "$HARNESS/node.sh" --vswitch pods)
fi
hide_control_plane

step "helm install"
helm install berth "${5:-$CHART}" --namespace berth "${values[@]}" >/dev/null
if [ $# = 5 ]; then
  # Later nodes load this archive, and need only the new image.
  "$HARNESS/image.sh" "$programs" second >"$STATE/images/berth.tar"
  on n1 ctr --namespace k8s.io images import "$STATE/images/berth.tar" >/dev/null
  ln -sf "$programs/berthctl" "$STATE/plugins/kubectl-berth"
  options+=(--upgrade second)
fi
kubectl wait --for=condition=Ready node/n1 --timeout=400s >/dev/null
retry 120 berthctl login

step "seed $3"
as_user python3 -B "$HARNESS/owners/team.py" "${options[@]}"
step "all as expected"
