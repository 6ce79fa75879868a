#!/bin/bash
# Promise: by the commands of the allowlist guide, five replicas on three nodes pass a stateful firewall that admits one address, on the
# link and by BGP. Their open connections outlive the announcer's loss of power, and a deleted claim leaves nothing. Another pod is
# refused (control).
#
# egress.sh FOLDER [HELM-ARGUMENT...], with the programs in this folder. ROUTER is BIRD (the default) or FRR.
set -euo pipefail
programs=$(realpath "${1:?usage: egress.sh FOLDER [HELM-ARGUMENT...]}")
export NAME=${NAME:-egress-$$} NODES=3 STACK=dual CNI_BIN=none TOPOLOGY=lan LEAN=1 PATIENCE=120
. "$(dirname "$0")/partner.sh"
LOG=$STATE/partner.log

claim() { kubectl get ipclaim partner --output "jsonpath={$1}"; }
replicas() { kubectl get pods --selector app=billing --output 'jsonpath={.items[*].metadata.name}' "$@"; } # KUBECTL-ARGUMENT...
has_three_nodes() { [ "$(claim '.status.egress.nodes[*].name' | wc -w) $(claim '.status.egress.pods[*]' | wc -w)" = "3 5" ]; }
has_one_announcer() { [ "$(claim .status.node)" = "$(claim '.status.egress.announcers[0]')" ] && [ -n "$(claim '.status.egress.announcers[2]')" ]; }

start_replicas() {
  kubectl create namespace "$VSWITCH" >/dev/null
  guide "One outgoing address for many pods" >/dev/null
  addresses[$VSWITCH]=$(claim '.status.addresses[*]')
  kubectl run ordinary --image "$APP" -- sh -c 'trap exit TERM; sleep 365d & wait' >/dev/null
  kubectl wait --for=condition=Ready pod/ordinary --timeout=300s >/dev/null
}

try_replicas() {
  local pod host
  retry "$PATIENCE" has_three_nodes
  admit
  nft insert rule inet allowlist input ip6 saddr "$ADDRESS6" accept
  for host in "$PARTNER4" "[$PARTNER6]"; do
    for pod in $(replicas); do [ "$(call_partner "$pod" "$host")" = partner ]; done
    is_refused ordinary "$host"
  done
  guide "Try the shared address"
}

# A pod sends its name again only after the answer to the last one, and never connects again.
start_listener() {
  # shellcheck disable=SC2016 # the listener's shell expands them
  partner busybox nc -ll -p 9000 -e bash -c 'while read -r name; do echo "$name $EPOCHREALTIME" >>"$0"; echo; done' "$LOG" &
}
open_connection() { # POD
  kubectl exec "$1" -- sh -c "nc $PARTNER4 9000 -e sh -c 'while hostname && read _; do sleep 0.1; done' >/dev/null 2>&1 &"
}
has_spoken_after() { awk -v pod="$2" -v since="$1" '$1 == pod && $2 > since { count++ } END { exit count < 5 }' "$LOG"; } # TIME POD
longest_silence() { awk '$1 in last && $2 - last[$1] > most { most = $2 - last[$1] } { last[$1] = $2 } END { print most }' "$LOG"; }

lose_announcer() {
  local announcer pods pod off
  retry "$PATIENCE" has_one_announcer
  announcer=$(claim .status.node)
  pods=$(replicas --field-selector "spec.nodeName!=$announcer")
  : >"$LOG"
  for pod in $pods; do open_connection "$pod"; done
  for pod in $pods; do retry "$PATIENCE" has_spoken_after 0 "$pod"; done
  "$HARNESS/node.sh" off "$announcer"
  off=$EPOCHREALTIME
  for pod in $pods; do retry "$PATIENCE" has_spoken_after "$off" "$pod"; done
  echo "$VSWITCH: without $announcer, the longest silence was $(longest_silence) s"
  "$HARNESS/node.sh" on "$announcer"
  # The announcer may be the API server's node, and need not have a replica.
  retry 400 kubectl get node "$announcer"
  for pod in $(replicas --field-selector "spec.nodeName=$announcer"); do retry 400 kubectl exec "$pod" -- true; done
}

has_forgotten() { # NODE
  local state
  # The kernel's neighbour cache may keep any address for good, and the routes by source follow that cache.
  on "$1" ip neighbour flush to "$ADDRESS"
  state=$(on "$1" sh -c 'ip rule; ip -6 rule; ip route show table all; ip neighbour show proxy; nft list ruleset 2>/dev/null; ls /var/lib/berth-agent')
  ! grep -E "egress[-_0-9]|^egress$|proto 94|$ADDRESS\b" <<<"$state"
}
is_not_routed() { [ -z "$(outside ip route show "$ADDRESS")" ]; }
delete_claim() {
  if has_forgotten "$(claim '.status.egress.nodes[0].name')" >/dev/null; then fail "no node shows the claim"; fi
  kubectl delete ipclaim partner --timeout=120s >/dev/null
}
is_gone() {
  local node
  for node in $(all_nodes); do retry "$PATIENCE" has_forgotten "$node"; done
  retry "$PATIENCE" is_not_routed
  admit
  is_refused deployment/billing "$PARTNER4"
}

step "the default install on a LAN, behind a stateful firewall"
install_on_lan "$programs" "${@:2}"
outside nft 'table inet stateful { chain forward { type filter hook forward priority 0; ct state invalid drop;
  iifname partner ct state new drop; }; }'
start_listener

step "a range of the LAN"
guide "A range of the LAN" >/dev/null
start_replicas

step "a subnet by BGP with $ROUTER"
PASSWORD=PASSWORD guide "A subnet by BGP" >/dev/null
start_router
start_replicas

step "all replicas pass the firewall; an ordinary pod is refused"
in_each_way try_replicas
retry "$PATIENCE" berthctl check || berthctl check

step "the announcer loses power under open connections"
in_each_way lose_announcer

step "the claims are deleted"
in_each_way delete_claim
in_each_way is_gone
[ -z "$(berthctl claim list --output name)" ]

step "all as expected"
