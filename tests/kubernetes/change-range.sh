#!/bin/bash
# Promise: a network that appears in Berth's range fails `check`, and deploy/docs/network/change-range.md moves the pods away without losing a call.
#
# change-range.sh FOLDER [automatic|subnets], with the programs in this folder. The second argument says how Berth is installed.
set -euo pipefail
programs=$(realpath "${1:?usage: change-range.sh FOLDER [automatic|subnets]}")
export NAME=${NAME:-range-$$} NODES=1 LEAN=1 PATIENCE=180
. "$(dirname "$0")/testing.sh"
CHART=${CHART:-$HARNESS/../../deploy/chart}
OFFICE=10.144.3.9
NAME_SERVER=10.144.200.53

if [ "${2:-automatic}" = automatic ]; then
  first=()
  move=(--set 'subnets[0].name=pods-2,subnets[0].cidr=10.200.0.0/16' --set defaultSubnet.autoAssign=false)
  last=()
else
  first=(--set 'subnets[0].cidr=10.144.0.0/16')
  move=(--set 'subnets[0].name=pods,subnets[0].cidr=10.144.0.0/16,subnets[0].autoAssign=false'
    --set 'subnets[1].name=pods-2,subnets[1].cidr=10.200.0.0/16')
  last=(--set-json 'subnets=[{"name": "pods-2", "cidr": "10.200.0.0/16"}]')
fi

# A changed ConfigMap takes a minute to reach a pod, unless the pod changes too.
hurry() { kubectl --namespace berth annotate pods --all --overwrite "example.org/seen=$SECONDS" >/dev/null || true; }
upgrade() { helm upgrade berth "$CHART" --namespace berth --reuse-values "$@" >/dev/null && hurry; }
check_says() { berthctl check >"$STATE/check" 2>&1 || true; grep -q "$1" "$STATE/check"; }
reaches() { on n1 ping -c 1 -W 1 "$1"; }
has_prefix() { [[ $(kubectl get pod "$1" --output 'jsonpath={.status.podIP}') = "$2"* ]]; }
is_empty() { [ -z "$(berthctl allocation list --vswitch pods --output name)$(berthctl claim list --filter vswitch=pods --output name)" ]; }
await() { kubectl rollout status "$1" "--timeout=${PATIENCE}s" >/dev/null; }
workload() { # KIND NAME REPLICAS ANNOTATIONS
  kubectl apply --filename - >/dev/null <<END
apiVersion: apps/v1
kind: $1
metadata: {name: $2}
spec:
  replicas: $3
  selector: {matchLabels: {app: $2}}
  template:
    metadata: {labels: {app: $2}, annotations: {$4}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: main
          image: localhost/busybox:1
          command: [sh, -c, 'mkdir -p /tmp; echo ok >/tmp/index.html; exec httpd -f -h /tmp']
          readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2, timeoutSeconds: 5}
END
}
object() { # KIND NAME SPEC
  kubectl apply --filename - >/dev/null <<END
apiVersion: berth.io/v1beta1
kind: $1
metadata: {name: $2}
spec: {$3}
END
}
template() { object IPClaimTemplate "$1" "workload: {kind: Deployment, name: pay}, vSwitch: $2, slots: 2"; }
claim() { object IPClaim vault-0 "vSwitchOptions: [$1], addresses: [$2]"; }

start_cluster "$programs"
helm install berth "$CHART" --namespace berth --create-namespace --set replicas=1 "${first[@]}" >/dev/null
has_network() { hurry; on n1 test -e /etc/cni/net.d/10-berth.conflist && on cp test -e /etc/cni/net.d/10-berth.conflist; }
retry "$PATIENCE" has_network
retry "$PATIENCE" berthctl login
claim pods 10.144.9.7
template pay pods
berthctl claim create default/cache-0 --vswitch pods >/dev/null
workload StatefulSet cache 1 ''
workload Deployment named 1 'berth.io/address: 10.144.9.8'
workload Deployment web 2 ''
workload Deployment pay 1 ''
workload StatefulSet db 1 'berth.io/static-address: keep'
workload StatefulSet vault 1 'berth.io/static-address: keep'
kubectl expose deployment web --port 80 >/dev/null
for name in deployment/{web,pay,named} statefulset/{db,vault,cache}; do await "$name"; done
retry "$PATIENCE" berthctl check

step "a VPN and a name server appear in the range"
ip -n "$NAME-n1" link add vpn0 up type veth peer name vpn1 netns "$NAME-outside"
outside sh -c "ip address add 192.0.2.1/24 dev vpn1; ip link set vpn1 up
  ip address add $OFFICE/32 dev lo; ip address add $NAME_SERVER/32 dev lo"
on n1 sh -c "ip address add 192.0.2.11/24 dev vpn0; ip rule add priority 5270 table 52
  ip route add 10.144.0.0/20 via 192.0.2.1 table 52; echo nameserver $NAME_SERVER >/etc/resolv.conf"
retry "$PATIENCE" check_says "n1.*name server $NAME_SERVER.*10.144.0.0/20 via 192.0.2.1 dev vpn0 table 52" || fail "$(cat "$STATE/check")"
cat "$STATE/check"
if reaches "$NAME_SERVER" >/dev/null 2>&1; then fail "the name server was never cut off"; fi

service=$(kubectl get service web --output 'jsonpath={.spec.clusterIP}')
# shellcheck disable=SC2016 # the node's shell expands it
on cp sh -c 'until [ -e /run/stop-calls ]; do busybox timeout 5 busybox wget -qO- "http://$0/" || echo failed; sleep 0.1; done' "$service" \
  >"$STATE/calls" 2>&1 &
caller=$!
stop_load() { on cp touch /run/stop-calls; wait "$caller" 2>/dev/null || true; }

step "a second subnet takes the new pods"
upgrade "${move[@]}"
retry "$PATIENCE" kubectl wait vswitch/pods-2 --for=condition=Ready
kubectl wait vswitch/pods '--for=jsonpath={.spec.autoAssign}=false' "--timeout=${PATIENCE}s"
kubectl wait vswitch/pods --for=condition=Ready "--timeout=${PATIENCE}s"
kubectl --namespace berth rollout status daemonset/berth-agent "--timeout=${PATIENCE}s" >/dev/null

step "a Deployment moves"
kubectl rollout restart deployment/web
await deployment/web

step "a pod with its own claim moves"
retry "$PATIENCE" berthctl claim move default/db-0 --vswitch pods-2
kubectl rollout restart statefulset/db
retry "$PATIENCE" has_prefix db-0 10.200.

step "a pod with a chosen address moves"
claim pods-2 10.200.9.7
kubectl wait --for=condition=Ready ipclaim/vault-0 "--timeout=${PATIENCE}s"
kubectl rollout restart statefulset/vault
retry "$PATIENCE" has_prefix vault-0 10.200.9.7

step "a claim of berthctl and a named address move"
retry "$PATIENCE" berthctl claim move default/cache-0 --vswitch pods-2
kubectl rollout restart statefulset/cache
retry "$PATIENCE" has_prefix cache-0 10.200.
workload Deployment named 1 'berth.io/address: 10.200.9.8'
await deployment/named
kubectl delete "$(kubectl get ipclaims --output name | grep 10-144-9-8)" --timeout=60s

step "a workload with a template moves"
template pay-2 pods-2
kubectl patch ipclaimtemplate pay --type merge --patch '{"spec": {"podSelector": {"matchLabels": {"retired": "true"}}}}'
kubectl rollout restart deployment/pay
await deployment/pay
kubectl delete ipclaimtemplate pay --timeout=60s
[[ $(berthctl claim list) = *pay-2*bound* ]] || fail "$(berthctl claim list)"

step "the old subnet goes, and the lost network is back"
retry "$PATIENCE" is_empty || fail "$(berthctl claim list)"
if [ ${#last[@]} != 0 ]; then upgrade "${last[@]}"; fi
kubectl delete vswitch pods "--timeout=${PATIENCE}s"
retry "$PATIENCE" reaches "$OFFICE"
retry "$PATIENCE" reaches "$NAME_SERVER"
retry "$PATIENCE" berthctl check || fail "$(berthctl check)"
berthctl claim list
stop_load
if grep -q failed "$STATE/calls"; then fail "$(sort "$STATE/calls" | uniq -c)"; fi
step "all $(grep -c ok "$STATE/calls") calls were answered"
