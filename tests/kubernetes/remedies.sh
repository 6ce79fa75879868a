#!/bin/bash
# Promise: each remedy for an installation in troubleshooting.md works as it is printed. The test makes the mistakes, and waits for each
# one's symptom before it runs the page's commands.
#
# remedies.sh FOLDER: on a cluster of its own, with the programs in this folder. BERTH_KEEP_RUNS=1 keeps the cluster.
set -euo pipefail
programs=$(realpath "${1:?usage: remedies.sh FOLDER}")
export NAME=${NAME:-remedies-$$} NODES=1 STRICT=1 PROXY=none API_PORT=8443 LEAN=1
# shellcheck source=tests/kubernetes/testing.sh
. "$(dirname "$0")/testing.sh"
# shellcheck source=tests/kubernetes/pods.sh
. "$HARNESS/pods.sh"
cd "$HARNESS/../.."
PATIENCE=300
section=$(sed -n '/^## The installation does not come up/,/^## /p' deploy/docs/operate/troubleshooting.md)
export REPOSITORY=localhost/berth API_HOST=$API TAINT=dedicated NODE_NETWORK=198.51.100.0/24
tried=()

remedy() { # HEADING [PLACE...]
  local commands place=("${@:2}")
  step "$1"
  commands=$(awk -v heading="### $1" '/^##/ { is_here = $0 == heading } /^```/ { is_code = $0 == "```sh"; next } is_here && is_code' <<<"$section")
  [ -n "$commands" ] || fail "the page has no commands under: $1"
  "${place[@]:-outside}" bash -ec "$commands" >/dev/null
  tried+=("$1")
}
# The command may fail, since it shows a fault.
says() { grep -E "$1" <<<"$("${@:2}" 2>&1)"; } # PATTERN COMMAND...
symptom() { retry "$PATIENCE" says "$@"; }
own() { kubectl --namespace berth "$@"; }
install() {
  helm install berth deploy/chart --namespace berth --create-namespace --set image.repository=localhost/mistyped,image.pullPolicy=Never \
    --set 'subnets[0].cidr=198.51.0.0/16' "$@"
}
works() { # NEW-POD
  own rollout status statefulset,deployment,daemonset --timeout="${PATIENCE}s" >/dev/null
  start_pod "$1" n1 --annotations=berth.io/static-address=keep
  retry "$PATIENCE" kubectl exec first -- ping -c 1 -W 1 "$(address_of "$1")"
  retry "$PATIENCE" berthctl check || berthctl check
}

step "two nodes with strict Pod Security, a taint, a firewall, no kube-proxy, and an unusual port for the API server"
start_cluster "$programs"
kubectl taint node n1 "$TAINT=databases:NoSchedule" >/dev/null
on cp iptables --append INPUT --in-interface eth0 --protocol tcp --dport 7400:7401 --jump REJECT

symptom "'replica' not allowed" install --set replica=3
remedy "Helm refuses a value"
install --set replicas=3 >/dev/null 2>&1

symptom 'violates PodSecurity' own get events --field-selector reason=FailedCreate
remedy "No pod of Berth appears"

symptom ErrImageNeverPull own get pods
remedy "The image cannot be pulled"

symptom 'apiServer\.host' own logs deployment/berth-operator
symptom 'apiServer\.host' berthctl check
remedy "The operator runs, and all other pods wait"

retry "$PATIENCE" berthctl login
symptom '198\.51\.0\.0/16' berthctl check
if berthctl check >/dev/null 2>&1; then fail "the check passes without a subnet"; fi
remedy "The subnet is refused"
retry "$PATIENCE" kubectl wait --for=condition=Ready node/cp
start_pod first cp

symptom NotFound own get pod berth-1
remedy "A server is missing or stays Pending"

symptom 'cannot join the cluster' own logs berth-1
symptom NotReady kubectl get node n1
remedy "A server or a node does not get ready" on cp
works second

# The operator would bring the voter back to its folder, so that must go too.
on cp sh -c 'rm -r /var/lib/berth/pvc-*'
own delete persistentvolumeclaims --all --wait=false >/dev/null
own delete pods --selector app.kubernetes.io/component=server >/dev/null
symptom 'there is no leader.*berth-0 last ran on node cp' berthctl check
remedy "The servers wait after their volumes were deleted"
# The second node still has its old folder, so the page's last step applies.
symptom 'other-ledger dismiss' own get events --field-selector reason=RebuildWaiting
berthctl recover --other-ledger dismiss >/dev/null
works third

diff <(sed -n 's/^### //p' <<<"$section" | sort) <(printf '%s\n' "${tried[@]}" | sort) || fail "a remedy of the page was not tried"
step "all as expected"
