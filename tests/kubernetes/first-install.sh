#!/bin/bash
# Promise: the README's install and annotation give a static address that survives a move, on the cluster that the user has.
# No other pod's start or call fails, through the uninstall. A pod that starts before Berth or its template gets its address too.
#
# first-install.sh FOLDER [none|flannel|k3s|debian|calico|minikube], with the programs in this folder. Without a set-up, it tries each in turn.
set -euo pipefail
programs=$(realpath "${1:?usage: first-install.sh FOLDER [none|flannel|k3s|debian|calico|minikube]}")
if [ $# = 1 ]; then
  for setup in none flannel k3s debian calico minikube; do "$0" "$programs" "$setup"; done
  exit
fi
setup=$2
export NAME=${NAME:-first-$$} NODES=2 LEAN=1 PATIENCE=240
. "$(dirname "$0")/testing.sh"
. "$HARNESS/pods.sh"
. "$HARNESS/networks.sh"
readme=$HARNESS/../../README.md
annotation=$(grep --only-matching --max-count=1 'berth.io/static-address=[a-z]*' "$readme")

install_as_in_readme() {
  local command
  command=$(sed -n '/^helm install/,/[^\\]$/{p;/[^\\]$/q}' "$readme" | sed 's/image.repository=[^ ]*/image.repository=localhost\/berth/')
  (cd "$HARNESS/../.." && eval "$command") >/dev/null
}
start_web() { # NAME NODE [ARGUMENT-OF-KUBECTL-RUN...]
  start_pod "$@" -- sh -c "mkdir /www; echo $2 >/www/index.html; trap exit TERM; httpd -f -p 80 -h /www & wait"
}
service_of() { kubectl get service "$1" --output 'jsonpath={.spec.clusterIP}'; }
says() { grep -qF -- "$1" <<<"$(berthctl "$2" 2>&1)"; } # WORDS COMMAND
has_no_trace() { ! on "$1" grep -qs berth-cni /var/lib/cni/berth-files && is_clean "$1"; }

start_stateful_set() { # NAME ANNOTATIONS-AS-YAML
  kubectl create --filename - >/dev/null <<END
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: $1}
spec:
  selector: {matchLabels: {app: $1}}
  template:
    metadata: {labels: {app: $1}, annotations: {$2}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: "localhost/busybox:1", command: [sh, -c, "mkdir /www; echo $1 >/www/index.html; httpd -f -h /www"]}]
END
  kubectl rollout status "statefulset/$1" "--timeout=${PATIENCE}s" >/dev/null
}
has_address() { [[ $(address_of "$1" 2>/dev/null) = "$2"* ]]; } # POD PREFIX

# One pod calls another node's pod through its Service, and further pods come and go.
start_load() {
  start_web old n2
  kubectl expose pod old --port 80 >/dev/null
  start_pod client n1
  retry "$PATIENCE" answers_from n2 client "$(service_of old)"
  start_pod caller n1 -- sh -c "while sleep 0.2; do timeout 20 wget -qO- http://$(service_of old)/ || echo failed; done"
  while [ ! -e "$STATE/stop" ]; do
    start_pod visitor "n$((RANDOM % 2 + 1))"
    kubectl exec visitor -- timeout 20 wget -qO- "http://$(service_of old)/"
    kubectl delete pod visitor >/dev/null
  done >"$STATE/visits" &
  visitors=$!
}
stop_load() { [ -z "${visitors:-}" ] || kill "$visitors" 2>/dev/null; }
check_load() {
  local calls failures
  touch "$STATE/stop"
  wait "$visitors" || fail "a pod of the other network did not start, or got no answer"
  calls=$(kubectl logs caller)
  [ "$(sort -u <<<"$calls")" = n2 ] || fail "calls of the other network failed: $(sort <<<"$calls" | uniq -c)"
  failures=$(kubectl get events --output json | jq --raw-output '.items[] | select(.reason | test("^Failed(Create|Kill)Pod")) | .message')
  [ -z "$failures" ] || fail "$failures"
  echo "        $(wc -l <<<"$calls") calls and $(wc -l <"$STATE/visits") starts of other pods, none failed"
}

step "set-up: $setup"
start_cluster "$programs"
case $setup in
  none) folders=() ;;
  flannel | calico | minikube) folders=(/opt/cni/bin /etc/cni/net.d) ;;
  k3s) folders=("${K3S_FOLDERS[@]}") ;;
  debian) folders=(/usr/lib/cni /etc/cni/net.d) ;;
  *) fail "there is no set-up $setup; see this script's first lines" ;;
esac
case $setup in k3s | debian) in_parallel "$(all_nodes)" move_cni_folders "${folders[@]}" ;; esac
case $setup in
  none) ;;
  calico)
    create_calico_objects
    in_parallel "$(all_nodes)" start_calico
    ;;
  minikube) in_parallel "$(all_nodes)" start_minikube ;;
  *) in_parallel "$(all_nodes)" start_flannel "${folders[@]}" ;;
esac
[ "$setup" = none ] || start_load
if [ "$setup" != none ]; then
  start_stateful_set first "${annotation/=/: }"
  has_address first-0 10.244. || fail "before the install, first-0 has $(address_of first-0)"
fi

step "helm install"
install_as_in_readme
retry "$PATIENCE" berthctl login
if [ "$setup" = calico ]; then
  step "Berth changes no node, until its advice is followed"
  retry "$PATIENCE" says IP_AUTODETECTION_METHOD check
  for node in $(all_nodes); do has_no_trace "$node" || fail "$(leftovers_of "$node")"; done
  report=$(berthctl check --output json) && fail "check passes without a decision"
  eval "$(grep --only-matching --max-count=1 'kubectl --namespace kube-system set env[^`]*' <<<"$report")"
fi
kubectl --namespace berth rollout status daemonset/berth-agent "--timeout=${PATIENCE}s" >/dev/null
for node in $(all_nodes); do retry "$PATIENCE" on "$node" grep -q conflist /var/lib/cni/berth-files; done
retry "$PATIENCE" says "subnets[0].cidr=10.144.0.0/16" status
[ "$setup" != calico ] || says network.vxlanPort=4790 status
[ "$setup" != none ] || start_pod client n1

if [ "$setup" != none ]; then
  step "a static pod that started before Berth arrived is replaced"
  retry "$PATIENCE" has_address first-0 10.144.
  retry "$PATIENCE" answers_from first client "$(address_of first-0)"
  kubectl delete statefulset first --cascade=foreground >/dev/null
  retry "$PATIENCE" berthctl claim delete default/default/first-0
fi

step "a pod that started before its template is replaced"
start_stateful_set second "berth.io/vswitch: pods"
kubectl create --filename - >/dev/null <<<'{"apiVersion": "berth.io/v1beta1", "kind": "IPClaimTemplate", "metadata": {"name": "second"},
  "spec": {"workload": {"kind": "StatefulSet", "name": "second"}, "vSwitch": "pods", "slots": 1, "addresses": ["10.144.200.7"]}}'
retry "$PATIENCE" has_address second-0 10.144.200.7
retry "$PATIENCE" answers_from second client 10.144.200.7
kubectl delete statefulsets,ipclaimtemplates --all --cascade=foreground >/dev/null

step "the README's first example"
example=$(sed -n '/^start_db() {/,/^kubectl uncordon/p' "$readme")
# A new shell would lack the function kubectl, which runs inside the cluster's network.
places=$(eval "${example//nginx:alpine/localhost/busybox:1}" | grep -E '^[a-z0-9-]+ +[0-9.]+$')
[ "$(awk '{ nodes[$1]; addresses[$2] } END { print length(nodes), length(addresses) }' <<<"$places")" = "2 1" ] ||
  fail "the pod should have one address on two nodes, but had: $places"
kubectl delete pod db >/dev/null

step "a static pod moves from n1 to n2"
start_web static n1 "--annotations=$annotation"
kubectl expose pod static --port 80 >/dev/null
before=$(address_of static)
[[ $before = 10.144.* ]] || fail "the static pod has $before"
retry "$PATIENCE" answers_from n1 client "$(service_of static)"
kubectl delete pod static >/dev/null
start_web static n2 "--annotations=$annotation"
[ "$(address_of static)" = "$before" ] || fail "its address was $before, and is $(address_of static)"
retry "$PATIENCE" answers_from n2 client "$(service_of static)"
retry "$PATIENCE" berthctl check || berthctl check
berthctl status

step "an upgrade can be planned and keeps the decision, the values can be pinned, and then cannot be dropped"
record() { kubectl --namespace berth get configmap berth-node --output 'jsonpath={.data.conflist}{.data.BERTH_AGENT_VXLAN_PORT}'; }
upgrade() { helm upgrade berth "$HARNESS/../../deploy/chart" --namespace berth "$@" >/dev/null; }
decided=$(record)
upgrade --reuse-values --dry-run=client
upgrade --reset-values
if [ "$setup" != none ]; then
  serves() { on n1 grep -q "\"serve\": \"$1\"" "${folders[1]}/$conflist"; }
  conflist=10-berth.conflist
  [ "$setup" != minikube ] || conflist=00-berth.conflist
  for serve in none chosen; do
    upgrade --reuse-values --set "network.beside.serve=$serve"
    retry "$PATIENCE" serves "$serve"
  done
  retry "$PATIENCE" says "--set 'network.beside.serve=chosen'" status
fi
mapfile -t pinned < <(berthctl status --output json | jq --raw-output '.chosen_values[] | "--set=\(.)"')
upgrade "${pinned[@]}"
retry "$PATIENCE" eval '! says "Berth chose" status'
[ "$(record)" = "$decided" ] || fail "the pinned values give another network: $(record)"
if upgrade --reset-values 2>/dev/null; then fail "an upgrade has dropped the subnets"; fi
kubectl --namespace berth rollout status daemonset/berth-agent "--timeout=${PATIENCE}s" >/dev/null
retry "$PATIENCE" answers_from n2 client "$(service_of static)"

step "helm uninstall"
kubectl delete pod static >/dev/null
[ "$setup" != none ] || kubectl delete pod client >/dev/null
helm uninstall berth --namespace berth --timeout "${PATIENCE}s" >/dev/null
for node in $(all_nodes); do retry "$PATIENCE" has_no_trace "$node" || fail "$(leftovers_of "$node")"; done
[ "$setup" = none ] || check_load
step "passed"
