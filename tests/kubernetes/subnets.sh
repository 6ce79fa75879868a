#!/bin/bash
# Promise: `check` fails for each first mistake in the network's values, and `helm upgrade` or the printed steps correct it.
#
# subnets.sh FOLDER, with the programs in this folder.
set -euo pipefail
programs=$(realpath "${1:?usage: subnets.sh FOLDER}")
export NAME=${NAME:-subnets-$$} NODES=1 LEAN=1 PATIENCE=180
. "$(dirname "$0")/testing.sh"

chart() { # CIDR [HELM-ARGUMENT...]
  helm upgrade --install berth "${CHART:-$HARNESS/../../deploy/chart}" --namespace berth --create-namespace \
    --set "replicas=1,network.dataPath=v1,subnets[0].cidr=$1" "${@:2}" >/dev/null
  # A changed ConfigMap takes a minute to reach a pod, unless the pod changes too.
  kubectl --namespace berth annotate pods --all --overwrite "example.org/seen=$SECONDS" >/dev/null || true
}
check_says() { # STATUS PATTERN
  local status=0
  berthctl check >"$STATE/check" 2>&1 || status=$?
  [ "$status" = "$1" ] && grep -q "$2" "$STATE/check"
}
await_check() { # STATUS PATTERN
  retry "$PATIENCE" check_says "$@" || fail "$(cat "$STATE/check")"
  grep "$2" "$STATE/check"
}
await_subnet() { kubectl wait vswitch/pods "--for=jsonpath={.status.$1}=$2" "--timeout=${PATIENCE}s"; }
run_pod() { kubectl run "$1" --image=localhost/busybox:1 --overrides='{"spec":{"nodeName":"n1","terminationGracePeriodSeconds":1}}'; }
has_prefix() { [[ $(kubectl get pod "$1" --output 'jsonpath={.status.podIP}') = "$2"* ]]; }
has_event() { [[ $(kubectl --namespace kube-system get events --field-selector reason=ValuesRefused) = *"$1"* ]]; }

start_cluster "$programs"
on n1 tee /etc/cni/net.d/87-bridge.conflist >/dev/null <<<'{"cniVersion": "0.4.0", "name": "earlier", "plugins": [{"type": "bridge",
  "isGateway": true, "ipam": {"type": "host-local", "subnet": "10.85.0.0/16"}}]}'
run_pod web
retry "$PATIENCE" has_prefix web 10.85.

step "subnets in the LAN and around the Services are refused"
chart 198.51.100.128/25
await_check 1 "no pod can start.*lies in the nodes' network"
chart 10.0.0.0/8
await_check 1 "no pod can start.*Service CIDR"

step "a zone without nodes is stored, and then corrected"
chart 10.144.0.0/16 --set 'subnets[0].zone=nowhere'
await_check 1 "no node is in a zone"
chart 10.144.0.0/16
await_check 0 "default/web has 10.85"

step "the printed command moves the earlier plugin's pod"
retry "$PATIENCE" on n1 test -e /etc/cni/net.d/10-berth.conflist
eval "$(grep -o 'kubectl get pod web[^`]*' "$STATE/check")"
retry "$PATIENCE" has_prefix web 10.144.

step "a subnet in use moves after the printed steps"
chart 10.245.0.0/16 --set network.mtu=9999
await_check 0 "cordon the nodes"
kubectl cordon cp n1
kubectl delete pod web
await_subnet cidr 10.245.0.0/16
kubectl uncordon cp n1

step "ADDs that fail on the node fail the check"
retry "$PATIENCE" on n1 grep -q 9999 /etc/cni/net.d/10-berth.conflist
run_pod web
await_check 1 "cannot set up the network of pod default/web.*mtu"
chart 10.245.0.0/16
retry "$PATIENCE" has_prefix web 10.245.
retry "$PATIENCE" on cp ping -c 1 -W 1 "$(kubectl get pod web --output 'jsonpath={.status.podIP}')"
retry "$PATIENCE" berthctl check

step "a subnet in use gains a family, but its removal waits for the subnet's pods"
chart 10.245.0.0/16 --set 'subnets[0].ipv6Cidr=fd00:245::/64'
await_subnet ipv6Cidr fd00:245::/64
chart 10.245.0.0/16
retry "$PATIENCE" has_event "kubectl delete vswitch pods"
kubectl delete pod web
kubectl delete vswitch pods
retry "$PATIENCE" kubectl get vswitch pods
await_subnet cidr 10.245.0.0/16
[ -z "$(kubectl get vswitch pods --output 'jsonpath={.status.ipv6Cidr}')" ] || fail "the new vSwitch has IPv6"
step "passed"
