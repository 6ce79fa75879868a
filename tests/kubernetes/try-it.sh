#!/bin/bash
# Promise: the commands of the guide for kind and k3d move a static pod between nodes that imitate theirs, and it answers after their restart.
#
# try-it.sh FOLDER, with the programs in this folder.
set -euo pipefail
programs=$(realpath "${1:?usage: try-it.sh FOLDER}")
export NAME=${NAME:-try-$$} NODES=2 LIKE='cp=kind n1=kind n2=k3d' CNI_BIN=none POD_CIDR=10.42.0.0/16 LEAN=1 PATIENCE=180
. "$(dirname "$0")/testing.sh"
cd "$HARNESS/../.."
GUIDE=deploy/docs/try-it.md
# The guide sets them.
NODE='' ADDRESS=''

guide() { # STEP
  local commands
  commands=$(awk -v step="$1." '/^## / { is_here = $2 == step } /^```/ { is_code = !is_code; next } is_here && is_code' "$GUIDE")
  [ -n "$commands" ] || fail "the guide has no commands in step $1"
  eval "${commands//nginx:alpine/localhost/busybox:1}"
}
of_db() { kubectl get pod db --output "jsonpath={$1}"; }
reaches_db() { on "$1" ping -c 1 -W 1 "$ADDRESS"; }

version=$(sed -n 's/^appVersion: //p' deploy/chart/Chart.yaml)
[ "$(grep -o 'localhost/berth:[^ ]*' "$GUIDE" | sort -u)" = "localhost/berth:$version" ] || fail "give the guide's image the tag $version"

step "install"
start_cluster "$programs"
guide 3

step "the installed plugins need no library"
for plugin in berth-cni loopback; do
  CNI_COMMAND=VERSION on n2 chroot /opt/cni/bin "/$plugin" <<<'{"cniVersion": "1.0.0"}' >/dev/null || fail "$plugin does not run by itself"
done

step "a static pod moves"
guide 4
[ "$(of_db .spec.nodeName)" != "$NODE" ] || fail "the pod has not moved"
[ "$(of_db .status.podIP)" = "$ADDRESS" ] || fail "the pod has another address"
in_parallel "$(all_nodes)" retry "$PATIENCE" reaches_db

step "all nodes restart, as with Docker"
in_parallel "$(all_nodes)" "$HARNESS/node.sh" off
"$HARNESS/up.sh" >/dev/null
in_parallel "$(all_nodes)" retry "$PATIENCE" reaches_db
kubectl run late --image=localhost/busybox:1 --overrides='{"spec": {"nodeName": "n1"}}'
kubectl wait --for=condition=Ready pod/late "--timeout=${PATIENCE}s"
retry "$PATIENCE" berthctl check || berthctl check
step "passed"
