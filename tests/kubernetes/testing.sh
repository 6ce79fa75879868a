# shellcheck shell=bash
# What the tests with a cluster of their own share. Sourcing it makes the script remove its cluster at the end, unless BERTH_KEEP_RUNS=1.
. "$(dirname "${BASH_SOURCE[0]}")/env.sh"
# A test that can go on with a kept cluster sets MAY_REUSE.
[ ! -e "$STATE" ] || [ -n "${MAY_REUSE:-}" ] || { echo "there is a cluster $NAME already; remove it with down.sh --wipe, or choose another NAME" >&2; exit 2; }

# Go collects garbage most while a heap is small, as kubectl's always is.
export GOGC=${GOGC:-400}

is_long_run() { [ -n "${BERTH_LONG+set}" ]; }
fail() { echo "FAILED: $1" >&2; exit 1; }
step() { printf '%4d s  %s\n' "$SECONDS" "$1"; }
as_user() { outside env XDG_CONFIG_HOME="$STATE/config" PATH="$STATE/plugins:$K8S_BIN:$PATH" "$@"; }
berthctl() { as_user kubectl berth "$@"; }

has_no_pods() { # COMPONENT
  local pods
  pods=$(kubectl --namespace berth get pods --selector "app.kubernetes.io/component=$1" --output name) && [ -z "$pods" ]
}

show_state() {
  kubectl get nodes,pods,persistentvolumeclaims --all-namespaces --output wide
  kubectl get events --all-namespaces --field-selector type=Warning | tail -n 30
  kubectl --namespace berth logs --selector app.kubernetes.io/name=berth --all-containers --prefix --tail 15 --ignore-errors
}

# A test that starts jobs in the background redefines it.
stop_load() { :; }

finish() {
  local status=$?
  set +e
  stop_load
  if [ "$status" = 1 ]; then show_state; fi
  if [ -n "${BERTH_KEEP_RUNS:-}" ]; then
    echo "the cluster runs on; remove it with: NAME=$NAME $HARNESS/down.sh --wipe"
  else
    "$HARNESS/down.sh" --wipe && kill -- "-$janitor" || status=1
  fi
  exit "$status"
}

# The nodes would outlive a test that is killed.
if [ -z "${BERTH_KEEP_RUNS:-}" ]; then
  # shellcheck disable=SC2016 # the inner shell expands them
  setsid bash -c 'tail --pid "$0" --follow /dev/null; "$1" --wipe' $$ "$HARNESS/down.sh" >/dev/null 2>&1 &
  janitor=$!
fi
trap finish EXIT
trap 'exit 130' INT TERM

answers_from() { # NODE CALLER ADDRESS
  local host=$3
  [[ $host != *:* ]] || host="[$host]"
  [ "$(kubectl exec "$2" -- timeout 4 wget -qO- "http://$host/")" = "$1" ]
}

# Of the pods of paths.sh, only client may reach far.
apply_policy() {
  kubectl apply --filename - >/dev/null <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: far}
spec:
  podSelector: {matchLabels: {app: far}}
  ingress: [{from: [{podSelector: {matchLabels: {app: client}}}], ports: [{port: 80}]}]
END
}
# A kubectl that fails must not look like a denial, so the pod itself says that it got no answer.
is_denied() { # CALLER ADDRESS
  [ "$(kubectl exec "$1" -- sh -c "timeout 4 nc $2 80 -e true || echo denied" 2>/dev/null)" = denied ]
}
lists_denial() { [ -n "$(berthctl denials --pod default/near --filter to=default/far,port=80,action=dropped --output name)" ]; }

switch_data_path() { # auto|v1|v2
  helm upgrade berth "$HARNESS/../../deploy/chart" --namespace berth --reuse-values --set "network.dataPath=$1" >/dev/null
  kubectl --namespace berth rollout status daemonset/berth-agent --timeout=300s >/dev/null
  kubectl --namespace berth rollout status deployment/berth-operator --timeout=300s >/dev/null
}
# Prints a node's pins and tc programs.
bpf_of() { # NODE
  on "$1" find /sys/fs/bpf -path '/sys/fs/bpf/berth/*' -not -name owner
  for link in $(on "$1" ls /sys/class/net); do
    for hook in ingress egress; do on "$1" tc filter show dev "$link" "$hook" 2>/dev/null | grep bpf || true; done
  done
}
has_bpf() { [ -n "$(bpf_of "$1")" ]; }
lacks_bpf() { is_on "$1" && ! has_bpf "$1"; }
K3S_FOLDERS=(/var/lib/rancher/k3s/data/cni /var/lib/rancher/k3s/agent/etc/cni/net.d)
# Restarts the node's containerd with these folders. A node's /usr is the machine's, so it gets a tmpfs there.
move_cni_folders() { # BIN-FOLDER CONF-FOLDER NODE
  # shellcheck disable=SC2016 # the node's shell expands it
  on "$3" bash -ec 'case $1 in /usr/*) mount -t tmpfs none "$1" ;; esac
    mkdir -p "$1" "$2"; find /opt/cni/bin -mindepth 1 -exec mv {} "$1" \;
    sed -i "s,/opt/cni/bin,$1,; s,/etc/cni/net.d,$2," /etc/containerd/config.toml
    pid=$(cat /run/containerd.pid); kill "$pid"; tail --pid "$pid" --follow /dev/null' - "$1" "$2"
  retry 60 on "$3" ctr version
}
leftovers_of() { # NODE
  on "$1" sh -c "ip -brief link; ip rule; ip -6 rule; ip route show table all; nft list tables
    ls /etc/cni/net.d /opt/cni/bin /usr/lib/cni ${K3S_FOLDERS[*]} 2>/dev/null" |
    grep -E 'berth|(lookup|proto) 9[4-8]' || true
}
is_clean() { is_on "$1" && [ -z "$(leftovers_of "$1")" ]; }

start_cluster() { # FOLDER [TAG]
  mkdir -p "$STATE"/{images,plugins}
  ln -s "$1/berthctl" "$STATE/plugins/kubectl-berth"
  "$HARNESS/image.sh" "$1" "${2:-}" >"$STATE/images/berth.tar"
  "$HARNESS/up.sh" >/dev/null
}

# Also flushes its rules. The clean-up fails for the modes that this kernel lacks, so the test checks the effect.
stop_kube_proxy() { # NODE
  on "$1" touch /run/hold/kube-proxy
  # shellcheck disable=SC2016 # the node's shell expands it
  on "$1" bash -c 'pid=$(cat /run/kube-proxy.pid); kill "$pid"; tail --pid "$pid" --follow /dev/null'
  on "$1" "$K8S_BIN/kube-proxy" --cleanup >/dev/null 2>&1 || true
}
start_kube_proxy() { on "$1" rm /run/hold/kube-proxy; }

# The control plane stops being a Node, as in a managed cluster.
hide_control_plane() {
  on cp touch /run/hold/kubelet /run/hold/kube-proxy
  # shellcheck disable=SC2016 # the node's shell expands it
  on cp bash -c 'for pid in $(cat /run/kubelet.pid /run/kube-proxy.pid); do kill "$pid"; tail --pid "$pid" --follow /dev/null; done'
  kubectl delete node cp >/dev/null
}

# The Secret has the key of vpc.sh's simulator.
create_cloud_secret() {
  kubectl --namespace berth create secret generic berth-cloud \
    --from-literal ALIBABA_CLOUD_ACCESS_KEY_ID=sim-key --from-literal ALIBABA_CLOUD_ACCESS_KEY_SECRET=sim-secret >/dev/null
}

try_policy() {
  local far address
  read -ra far <<<"$(kubectl get pod far --output 'jsonpath={.status.podIPs[*].ip}')"
  for address in "${far[@]}"; do retry "$PATIENCE" answers_from ok near "$address"; done
  apply_policy
  in_parallel "${far[*]}" retry "$PATIENCE" is_denied near
  for address in "${far[@]}"; do retry "$PATIENCE" answers_from ok client "$address"; done
  berthctl trace default/client default/far --port 80
  if berthctl trace default/near default/far --port 80; then exit 1; fi
  retry "$PATIENCE" lists_denial
  kubectl delete networkpolicy far >/dev/null
  for address in "${far[@]}"; do retry "$PATIENCE" answers_from ok near "$address"; done
}
