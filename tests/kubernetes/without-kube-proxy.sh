#!/bin/bash
# Promise: by the guide's steps, a cluster moves off kube-proxy and back, and no call of a pod or an outside host fails. Without
# kube-proxy and without apiServer.host, Berth comes back after a restart of the API server and after a cold start, and uninstalls.
# With the replacement off, `connectivity` and `check` fail (the control).
#
# without-kube-proxy.sh FOLDER [HELM-ARGUMENT...], with the programs in this folder. PROXY is kube-proxy's mode.
set -euo pipefail
programs=$(realpath "${1:?usage: without-kube-proxy.sh FOLDER [HELM-ARGUMENT...]}")
export NAME=${NAME:-no-proxy-$$} NODES=2 STACK=dual CNI_BIN=none LEAN=1 PATIENCE=300
# shellcheck source=tests/kubernetes/testing.sh
. "$(dirname "$0")/testing.sh"
# shellcheck source=tests/kubernetes/pods.sh
. "$HARNESS/pods.sh"
cd "$HARNESS/../.."
LOAD=$HARNESS/without-kube-proxy.py

# kube-proxy is no DaemonSet here, so this runs only the commands about Berth.
guide() { # HEADING
  local commands
  commands=$(sed -n "/^## $1/,/^## /p" deploy/docs/network/services.md | grep -E '^ +(helm|kubectl --namespace berth) ')
  outside bash -ec "$commands" >/dev/null
  retry "$PATIENCE" berthctl check || berthctl check
}
service() { kubectl get service "$1" --output "jsonpath={$2}"; }
bracketed() { if [[ $1 = *:* ]]; then echo "[$1]"; else echo "$1"; fi; }
has_table() { on "$1" nft list tables | grep -x 'table inet berth-nat-bypass'; }
lacks_table() { is_on "$1" && ! has_table "$1"; }
has_proxy_rules() { on "$1" sh -c 'iptables-save; nft list tables' | grep -E 'KUBE-SERVICES|kube-proxy$'; }

start_load() {
  local address node inside=() outside=()
  start_python "$LOAD" server n2 serve
  kubectl create --filename - >/dev/null <<END
apiVersion: v1
kind: Service
metadata: {name: server}
spec:
  type: NodePort
  ipFamilyPolicy: RequireDualStack
  selector: {app: server}
  ports: [{name: tcp, port: 8080, nodePort: 30080}, {name: udp, port: 8080, nodePort: 30080, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec:
  type: LoadBalancer
  ipFamilyPolicy: RequireDualStack
  externalTrafficPolicy: Local
  healthCheckNodePort: 30082
  selector: {app: server}
  ports: [{port: 8080, nodePort: 30081}]
END
  for address in $(service server '.spec.clusterIPs[*]'); do inside+=({tcp,udp,open}"://$(bracketed "$address"):8080"); done
  for node in n1 n2; do
    place "$node"
    outside+=({tcp,udp,open}://{"$IP4","[$IP6]"}:30080)
    for address in "$IP4" "$IP6"; do retry "$PATIENCE" outside busybox nc -w 2 "$address" 30080 -e true; done
  done
  retry "$PATIENCE" outside curl --noproxy '*' --fail "http://$IP4:30082/healthz"
  start_python "$LOAD" client n1 call "${inside[@]}"
  nsenter --net="/run/netns/$NAME-outside" python3 "$LOAD" call "${outside[@]}" "tcp://$IP4:30081" "http://$IP4:"{10256,30082} >"$STATE/calls.log" &
  caller=$!
  targets=$((${#inside[@]} + ${#outside[@]} + 3))
}
stop_load() { [ -z "${caller:-}" ] || kill "$caller"; caller=; }
calls() { kubectl logs client; cat "$STATE/calls.log"; }
all_answered_after() { [ "$(calls | awk -v since="$1" '$1 > since && $2 == "answered" { print $3 }' | sort -u | wc -l)" = "$targets" ]; }
# Only one program can listen on a health-check port, so the ports are closed for a moment while they change hands.
check_calls() {
  retry "$PATIENCE" all_answered_after "$(date --utc +%T)" || { calls | tail -n 40; fail "some calls get no answer"; }
  if calls | grep ' failed ' | grep -v http://; then fail "calls have failed"; fi
  echo "        failed health checks so far, of 20 a second on two ports: $(calls | grep -c ' failed http://' || true)"
}

# A Service that is created now only works if the operator, the servers and the agents do.
try_new_service() { # NAME
  retry "$PATIENCE" kubectl create service clusterip "$1" --tcp 443:"$API_PORT"
  kubectl create --filename - >/dev/null <<END
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: $1-own, labels: {kubernetes.io/service-name: $1}}
addressType: IPv4
ports: [{name: 443-$API_PORT, port: $API_PORT}]
endpoints: [{addresses: [$API]}]
END
  for node in $(all_nodes); do retry "$PATIENCE" on "$node" busybox nc -w 2 "$(service "$1" .spec.clusterIP)" 443 -e true; done
  retry "$PATIENCE" berthctl check || berthctl check
}

step "the default install beside kube-proxy, under load"
start_cluster "$programs"
helm install berth deploy/chart --namespace berth --create-namespace --set 'defaultSubnet.cidr=10.144.0.0/16,defaultSubnet.ipv6Cidr=fd00:144::/64' \
  --set "network.cgroup=/$NAME-\$(NODE)" "${@:2}" >/dev/null
kubectl wait --for=condition=Ready node --all --timeout="${PATIENCE}s" >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout="${PATIENCE}s" >/dev/null
retry "$PATIENCE" berthctl login
export TZ=UTC
start_load
check_calls
in_parallel "$(all_nodes)" lacks_table

step "move off kube-proxy"
guide "Move a running cluster off kube-proxy"
in_parallel "$(all_nodes)" has_table >/dev/null
check_calls
in_parallel "$(all_nodes)" stop_kube_proxy
for node in $(all_nodes); do if has_proxy_rules "$node"; then fail "$node still has kube-proxy's rules"; fi; done
check_calls
berthctl connectivity --timeout 60s | tail -n 2

step "move back to kube-proxy"
in_parallel "$(all_nodes)" start_kube_proxy
in_parallel "$(all_nodes)" retry "$PATIENCE" has_proxy_rules
guide "Move back to kube-proxy"
in_parallel "$(all_nodes)" retry "$PATIENCE" lacks_table
check_calls
stop_load
kubectl delete pod client server >/dev/null

step "kube-proxy is removed with the value auto, and the only API server restarts"
in_parallel "$(all_nodes)" stop_kube_proxy
in_parallel "$(all_nodes)" retry "$PATIENCE" has_table
# shellcheck disable=SC2016 # the node's shell expands it
on cp bash -c 'pid=$(cat /run/kube-apiserver.pid); kill "$pid"; tail --pid "$pid" --follow /dev/null'
try_new_service after-restart

step "a cold start, in which the nodes have forgotten all Services"
"$HARNESS/down.sh" >/dev/null
find "$STATE"/nodes/*/disk/own/var/lib/berth-agent -maxdepth 1 -name services -delete
echo PROXY=none >>"$STATE/options"
"$HARNESS/up.sh" >/dev/null
try_new_service after-cold-start

step "with the replacement off, node ports are reported as dead"
helm upgrade berth deploy/chart --namespace berth --reuse-values --set network.replaceKubeProxy=off >/dev/null
kubectl --namespace berth rollout status daemonset/berth-agent --timeout="${PATIENCE}s" >/dev/null
in_parallel "$(all_nodes)" retry "$PATIENCE" lacks_table
if report=$(berthctl connectivity --timeout 10s); then fail "the connectivity test passes"; fi
grep '^FAILED.*as from outside' <<<"$report"
if berthctl check; then fail "the check passes"; fi

step "helm uninstall"
guide "Move back to kube-proxy"
in_parallel "$(all_nodes)" has_table >/dev/null
helm uninstall berth --namespace berth --timeout "${PATIENCE}s" >/dev/null
for node in $(all_nodes); do retry "$PATIENCE" is_clean "$node" || { leftovers_of "$node"; exit 1; }; done

step "all as expected"
