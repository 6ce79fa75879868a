#!/bin/bash
# Promise: an install with a mistyped image leaves nothing that harms the next one, or that one's uninstall.
# A deleted manifest leaves nothing that `kubectl berth uninstall` cannot remove.
#
# reinstall.sh FOLDER, with the programs in this folder.
set -euo pipefail
programs=$(realpath "${1:?usage: reinstall.sh FOLDER}")
export NAME=${NAME:-again-$$} NODES=1 LEAN=1 PATIENCE=240
. "$(dirname "$0")/testing.sh"
. "$HARNESS/pods.sh"

install_chart() { # NAMESPACE [HELM-ARGUMENT...]
  helm install berth "$HARNESS/../../deploy/chart" --create-namespace --set 'subnets[0].cidr=10.144.0.0/16' \
    --set replicas=1,image.pullPolicy=Never --namespace "$@" >/dev/null
}
# Helm uninstalls at once, and its hooks have the wrong image too.
fail_to_install() { # NAMESPACE [HELM-ARGUMENT...]
  if install_chart "$@" --set image.tag=mistyped --rollback-on-failure --timeout 10s; then fail "the mistyped image runs"; fi
  if has_no_hooks >/dev/null; then fail "the failed install has left no hook"; fi
}
has_no_hooks() {
  local all
  all=$(kubectl get pods,jobs,daemonsets,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings --all-namespaces --output name) &&
    ! grep -E '/berth-(cleanup|uninstall)' <<<"$all"
}
has_finalizer() { [ -n "$(kubectl get vswitches --output 'jsonpath={.items[*].metadata.finalizers}')" ]; }
# Succeeds if n1's clean-up pod waits for the new agent to stop, or if all clean-up pods are gone.
has_clean_up_settled() {
  local pods
  pods=$(kubectl --namespace kube-system get pods --selector app.kubernetes.io/component=cleanup --output \
    'jsonpath={range .items[*]}{.spec.nodeName} {.status.initContainerStatuses[?(@.name=="new-agent-end")].state}{"\n"}{end}') &&
    { [ -z "$pods" ] || grep -q '^n1 .*running' <<<"$pods"; }
}
check_install() { # NEW-POD
  retry "$PATIENCE" has_no_hooks || has_no_hooks
  kubectl --namespace berth rollout status daemonset/berth-agent "--timeout=${PATIENCE}s" >/dev/null
  start_pod "$1" n1
  retry "$PATIENCE" on cp ping -c 1 -W 1 "$(address_of "$1")"
  retry "$PATIENCE" has_finalizer
}
uninstall() { helm uninstall berth --namespace berth --timeout "${PATIENCE}s" >/dev/null; }

start_cluster "$programs"

step "two failed installs leave hooks in kube-system and, with a pull secret, in their own namespace"
fail_to_install first
fail_to_install first --set 'imagePullSecrets[0].name=registry'

step "an install in another namespace removes them"
install_chart berth --take-ownership
check_install one

step "an install cancels a working clean-up, and the node without pods keeps its tunnel"
tunnel=$(on cp cat /sys/class/net/vxlan.berth/ifindex)
uninstall
kubectl --namespace kube-system wait daemonset/berth-cleanup '--for=jsonpath={.status.numberReady}=1' "--timeout=${PATIENCE}s"
# The agents need a folder that cp lacks for now, so n1's clean-up is cancelled long before cp's.
on n1 mkdir /var/lib/gate
install_chart berth --set-json 'agent.extraVolumes=[{"name": "gate", "hostPath": {"path": "/var/lib/gate", "type": "Directory"}}]' \
  --set-json 'agent.extraVolumeMounts=[{"name": "gate", "mountPath": "/gate"}]'
retry "$PATIENCE" has_clean_up_settled
on cp ping -c 1 -W 3 "$(address_of one)" >/dev/null || fail "cp has lost the pods' network before its agent has started"
on cp mkdir /var/lib/gate
check_install two
[ "$(on cp cat /sys/class/net/vxlan.berth/ifindex)" = "$tunnel" ] || fail "the clean-up has removed the tunnel"

step "the hooks' image appears just before the next install"
helm uninstall berth --namespace berth --no-hooks >/dev/null
fail_to_install berth
"$HARNESS/image.sh" "$programs" mistyped >"$STATE/late.tar"
"$HARNESS/load.sh" "$STATE/late.tar" >/dev/null
install_chart berth
check_install three
retry "$PATIENCE" on cp ping -c 1 -W 1 "$(address_of one)"

step "the last uninstall cleans the nodes"
kubectl delete pods --all >/dev/null
uninstall
in_parallel "$(all_nodes)" retry "$PATIENCE" is_clean
retry "$PATIENCE" has_no_hooks || has_no_hooks

step "deleting a manifest with its namespace ends, and running pods keep their network"
{
  kubectl create namespace berth --dry-run=client --output yaml
  helm template berth "$HARNESS/../../deploy/chart" --namespace berth --no-hooks --set 'subnets[0].cidr=10.144.0.0/16' \
    --set replicas=1,image.pullPolicy=Never
} >"$STATE/berth.yaml"
kubectl apply --filename "$STATE/berth.yaml" >/dev/null 2>&1
check_install four
kubectl delete --filename "$STATE/berth.yaml" "--timeout=${PATIENCE}s" >/dev/null
on cp ping -c 1 -W 3 "$(address_of four)" >/dev/null

step "the command finishes that removal, keeps the ledger while a pod runs, and then deletes it"
if berthctl uninstall --purge --yes; then fail "the ledger was deleted under a running pod"; fi
on cp ping -c 1 -W 3 "$(address_of four)" >/dev/null
kubectl delete pods --all --now >/dev/null
retry "$PATIENCE" has_no_hooks || has_no_hooks
berthctl uninstall --purge --yes
in_parallel "$(all_nodes)" is_clean
for node in $(all_nodes); do
  if on "$node" ls /var/lib | grep berth; then fail "$node keeps Berth's data"; fi
done
step "passed"
