#!/bin/bash
# Promise: `cargo xtask dist --push` publishes all that a user needs. The printed command installs the chart from the registry without
# any value, kubelets pull the image, and the packed berthctl is `kubectl berth`. Before the push, the command fails (control).
#
# release.sh FOLDER [FOLDER...], with the programs in these folders, one for each architecture. It needs skopeo and docker-registry.
set -euo pipefail
: "${1:?usage: release.sh FOLDER [FOLDER...]}"
mapfile -t folders < <(realpath "$@")
export NAME=${NAME:-release-$$} NODES=2 CNI_BIN=none LEAN=1 PATIENCE=120
. "$(dirname "$0")/testing.sh"
cd "$HARNESS/../.."
REGISTRY=$OUTSIDE4:5000

start_registry() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=registry -addext "subjectAltName=IP:$OUTSIDE4" \
    -keyout "$STATE/registry.key" -out "$STATE/registry.crt" 2>/dev/null
  cat >"$STATE/registry.yaml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: $STATE/registry}}
http: {addr: "$REGISTRY", tls: {certificate: $STATE/registry.crt, key: $STATE/registry.key}}
END
  nsenter --net="/run/netns/$NAME-outside" docker-registry serve "$STATE/registry.yaml" >"$STATE/registry.log" 2>&1 &
  registry=$!
  retry 30 as_publisher curl --fail --cacert "$STATE/registry.crt" "https://$REGISTRY/v2/"
}
stop_load() { [ -z "${registry:-}" ] || kill "$registry"; }
as_publisher() { outside env SSL_CERT_FILE="$STATE/registry.crt" NO_PROXY="$OUTSIDE4" no_proxy="$OUTSIDE4" "$@"; }
trust_registry() { on "$1" install -D "$STATE/registry.crt" "/etc/containerd/certs.d/$REGISTRY/ca.crt"; }

step "three nodes without Berth's image, and a registry"
"$HARNESS/up.sh" >/dev/null
start_registry
in_parallel "$(all_nodes)" trust_registry
command=(helm install berth "oci://$REGISTRY/team/berth/charts/berth" --namespace berth --create-namespace)
if as_publisher "${command[@]}" 2>/dev/null; then fail "the control: the chart is there before its push"; fi

step "cargo xtask dist --push"
as_publisher "${CARGO_TARGET_DIR:-target}/debug/xtask" dist "${folders[@]/#/--programs=}" --out "$STATE/dist" --image "$REGISTRY/team/berth" --push 2>&1 |
  tee "$STATE/dist.log"
grep -qxF "  ${command[*]}" "$STATE/dist.log"
(cd "$STATE/dist" && sha256sum --check --quiet SHA256SUMS)

step "helm install from the registry"
as_publisher "${command[@]}" >/dev/null
kubectl wait --for=condition=Ready node --all --timeout=400s >/dev/null
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=400s >/dev/null
[[ $(kubectl --namespace berth get events) == *"Successfully pulled image \"$REGISTRY/team/berth:"* ]]
"$HARNESS/paths.sh"
install -D "$STATE/dist/berthctl-linux-$(dpkg --print-architecture)" "$STATE/plugins/kubectl-berth"
retry "$PATIENCE" berthctl login
retry "$PATIENCE" berthctl check || berthctl check

step "all as expected"
