#!/bin/bash
# Promise: the commands of the guide for kind and k3d move a static pod between nodes that imitate theirs, and it answers after their restart.
# The nodes run containerd 2, and pods call a Service by its name, through CoreDNS.
#
# try-it.sh FOLDER, with the programs in this folder.
set -euo pipefail
programs=$(realpath "${1:?usage: try-it.sh FOLDER}")
export NAME=${NAME:-try-$$} NODES=2 LIKE='cp=kind n1=kind n2=k3d' CNI_BIN=none POD_CIDR=10.42.0.0/16 LEAN=1 PATIENCE=180
fetched=$("$(dirname "$0")/fetch.sh")
export CONTAINERD_BIN=$fetched/containerd/usr/bin
. "$(dirname "$0")/testing.sh"
. "$HARNESS/dns.sh"
cd "$HARNESS/../.."
GUIDE=deploy/docs/start/try-it.md
# The guide sets them.
NODE='' ADDRESS=''

guide() { # STEP
  local commands
  commands=$(awk -v step="$1." '/^## / { is_here = $2 == step } /^```/ { is_code = $0 == "```sh"; next } is_here && is_code' "$GUIDE")
  [ -n "$commands" ] || fail "the guide has no commands in step $1"
  eval "${commands//nginx:alpine/localhost/busybox:1}"
}
of_db() { kubectl get pod db --output "jsonpath={$1}"; }
reaches_db() { on "$1" ping -c 1 -W 1 "$ADDRESS"; }
calls_by_name() { answers_from ok db web && answers_from ok db web.default.svc.cluster.local; }

tag=$(sed -n 's/^appVersion: //p' deploy/chart/Chart.yaml)-quick
[ "$(grep -o 'localhost/berth:[^ ]*' "$GUIDE" | sort -u)" = "localhost/berth:$tag" ] || fail "give the guide's image the tag $tag"

step "install"
start_cluster "$programs" "$tag"
runtimes=$(kubectl get nodes --output 'jsonpath={.items[*].status.nodeInfo.containerRuntimeVersion}')
[[ $runtimes =~ ^(containerd://2[^ ]*\ ?)+$ ]] || fail "the nodes run $runtimes, and not containerd 2"
# As on kind, CoreDNS is there first, and waits for a network.
add_coredns "$fetched/coredns/bin/coredns"
guide 3

step "the installed plugins need no library"
for plugin in berth-cni loopback; do
  CNI_COMMAND=VERSION on n2 chroot /opt/cni/bin "/$plugin" <<<'{"cniVersion": "1.0.0"}' >/dev/null || fail "$plugin does not run by itself"
done

step "a static pod moves"
guide 4
[[ $ADDRESS = 10.42.* ]] || fail "the pod has $ADDRESS, which is outside the cluster's pod range $POD_CIDR"
[ "$(of_db .spec.nodeName)" != "$NODE" ] || fail "the pod has not moved"
[ "$(of_db .status.podIP)" = "$ADDRESS" ] || fail "the pod has another address"
in_parallel "$(all_nodes)" retry "$PATIENCE" reaches_db

step "a pod calls a Service by its name"
kubectl run web --image=localhost/busybox:1 --overrides="{\"spec\": {\"nodeName\": \"$NODE\"}}" -- sh -c 'echo ok >/tmp/index.html; exec httpd -f -h /tmp'
retry "$PATIENCE" is_unknown_name db web.default.svc.cluster.local
kubectl expose pod web --port 80
retry "$PATIENCE" calls_by_name

step "all nodes restart, as with Docker"
in_parallel "$(all_nodes)" "$HARNESS/node.sh" off
"$HARNESS/up.sh" >/dev/null
in_parallel "$(all_nodes)" retry "$PATIENCE" reaches_db
retry "$PATIENCE" calls_by_name
kubectl run late --image=localhost/busybox:1 --overrides='{"spec": {"nodeName": "n1"}}'
kubectl wait --for=condition=Ready pod/late "--timeout=${PATIENCE}s"
retry "$PATIENCE" berthctl check || berthctl check
step "passed"
