#!/bin/bash
# Promise: by the commands of the allowlist guide, a host whose firewall admits one address talks to a StatefulSet's pod in both directions,
# on the link and by BGP: at first, after a drain, and after the pod's node has lost power and was deleted. With a lease, a
# Deployment's pod has the same address, and takes it from a dead node by itself.
#
# allowlist.sh FOLDER [HELM-ARGUMENT...], with the programs in this folder. ROUTER is BIRD (the default) or FRR.
set -euo pipefail
programs=$(realpath "${1:?usage: allowlist.sh FOLDER [HELM-ARGUMENT...]}")
export NAME=${NAME:-allow-$$} NODES=2 STACK=dual CNI_BIN=none TOPOLOGY=lan LEAN=1 PATIENCE=120
. "$(dirname "$0")/partner.sh"

blames_password() { [[ $(kubectl get bgppeer router --output wide) == *Warning*password* ]]; }

start_pod() {
  kubectl create namespace "$VSWITCH" >/dev/null
  guide "A pod's own address" >/dev/null
  kubectl create service clusterip sip --tcp 80 >/dev/null
  addresses[$VSWITCH]="$ADDRESS $(kubectl get pod sip-0 --output 'jsonpath={.status.podIPs[1].ip}')"
}
start_ordinary_pod() {
  kubectl run ordinary --image "$APP" --overrides '{"spec": {"nodeName": "cp"}}' \
    -- sh -c 'hostname >/tmp/index.html; exec httpd -f -h /tmp' >/dev/null
  kubectl expose pod ordinary --port 80 >/dev/null
  kubectl wait --for=condition=Ready pod/ordinary --timeout=300s >/dev/null
}
cluster_ip() { kubectl get service "$1" --output 'jsonpath={.spec.clusterIP}'; }
in_default() { VSWITCH=default "$@"; }
runs_on() { [ "$(kubectl get pod sip-0 --output 'jsonpath={.spec.nodeName} {.status.phase}')" = "$1 Running" ]; }
was_called_by() { [[ $(kubectl logs sip-0 | tr -d '[]') == *"$1:"* ]]; }
is_reached() { [[ $(kubectl berth explain default/sip-0) == *"$ADDRESS is reached"* ]]; }
try_guide() { admit; guide "Try the pod's own address"; }

try_pod() { # NODE
  local host
  retry 400 runs_on "$1"
  admit
  nft insert rule inet allowlist input ip6 saddr "$ADDRESS6" accept
  for host in "$ADDRESS" "[$ADDRESS6]"; do retry "$PATIENCE" curl --fail "http://$host/"; done
  for host in "$PARTNER4" "$PARTNER6"; do retry "$PATIENCE" was_called_by "$host"; done
  for host in "$PARTNER4" "[$PARTNER6]"; do
    retry "$PATIENCE" call_partner sip-0 "$host"
    retry "$PATIENCE" in_default is_refused ordinary "$host"
  done
  retry "$PATIENCE" answers_from ordinary sip-0 "$(in_default cluster_ip ordinary)"
  retry "$PATIENCE" in_default answers_from sip-0 ordinary "$(cluster_ip sip)"
}

# On the switch, because DataPath V2's packets pass by a node's own rules.
stop_forwarding() { # NODE
  outside nft "table bridge drained { chain out { type filter hook postrouting priority 0;
    oifname $1 ip daddr $ADDRESS drop; oifname $1 ip6 daddr $ADDRESS6 drop; }; }"
}
is_unreachable() { ! curl --max-time 2 "http://$ADDRESS/" && ! curl --max-time 2 "http://[$ADDRESS6]/"; }
answers_on() { [ "$(kubectl get pod "$(curl --fail --silent --max-time 2 "http://$ADDRESS/" || echo none)" --output 'jsonpath={.spec.nodeName}')" = "$1" ]; }
agents() { kubectl --namespace berth get daemonset berth-agent --output 'jsonpath={.metadata.generation}'; }
has_no_proxies() { is_on "$1" && [ -z "$(on "$1" ip neighbour show proxy)" ]; }

step "the default install on three nodes of a LAN"
install_on_lan "$programs" "${@:2}"
kubectl cordon n2 >/dev/null

step "a range of the LAN"
guide "A range of the LAN" >/dev/null
start_pod

step "a subnet by BGP with $ROUTER, at first with a wrong password"
guide "A subnet by BGP" >/dev/null
start_router
start_pod
VSWITCH=default
retry "$PATIENCE" blames_password
kubectl --namespace berth patch secret bgp --patch 'stringData: {password: PASSWORD}' >/dev/null
kubectl wait --for='jsonpath={.status.established}=3' bgppeer/router --timeout=180s >/dev/null
guide "Check the sessions"

step "both directions and Services; an ordinary pod is refused"
kubectl uncordon n2 >/dev/null
start_ordinary_pod
in_each_way try_pod n1
in_each_way retry "$PATIENCE" is_reached
in_each_way try_guide
retry "$PATIENCE" berthctl check || berthctl check

step "helm upgrade and rollback reach a running pod, and restart no agent"
before=$(agents)
ADDRESS=$(kubectl get pod ordinary --output 'jsonpath={.status.podIP}') admit
outside ip route add 10.144.0.0/16 via 198.51.100.11
retry "$PATIENCE" is_refused ordinary "$PARTNER4"
guide "The same in Helm's values" >/dev/null
retry 240 call_partner ordinary "$PARTNER4"
helm rollback berth --namespace berth >/dev/null
retry 240 is_refused ordinary "$PARTNER4"
[ "$(agents)" = "$before" ]
await_rollout

step "n1 stops forwarding, and is drained"
in_each_way stop_forwarding n1
in_each_way retry "$PATIENCE" is_unreachable
NODE=n1 guide "A drain" >/dev/null
in_each_way try_pod n2
outside nft delete table bridge drained
kubectl uncordon n1 >/dev/null
await_rollout

step "n2 loses power, and is deleted"
"$HARNESS/node.sh" off n2
NODE=n2 guide "A lost node" >/dev/null
in_each_way try_pod n1

step "a failover by lease from n3, which loses power"
"$HARNESS/node.sh" on n3
retry 400 kubectl wait --for=condition=Ready node/n3 --timeout=10s
kubectl cordon n1 >/dev/null
in_each_way guide "A failover by lease" >/dev/null
in_each_way retry "$PATIENCE" answers_on n3
kubectl uncordon n1 >/dev/null
"$HARNESS/node.sh" off n3
in_each_way retry 400 answers_on n1
kubectl delete node n3 >/dev/null

if [ -z "${BERTH_KEEP_RUNS:-}" ]; then
  step "helm uninstall; the last pod takes the announcements along"
  if has_no_proxies n1; then exit 1; fi
  helm uninstall berth --namespace berth --timeout 300s >/dev/null
  kubectl delete bgppeer router --timeout=60s >/dev/null
  kubectl delete pod ordinary --now >/dev/null
  in_each_way kubectl delete deployment sip >/dev/null
  retry 240 is_clean n1 || { leftovers_of n1; exit 1; }
  retry "$PATIENCE" has_no_proxies n1
fi

step "all as expected"
