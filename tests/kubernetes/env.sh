# shellcheck shell=bash disable=SC2034 # the scripts that source it use the variables
# Settings and functions of the cluster NAME. Source it in bash to get kubectl, helm, outside and on.
HARNESS=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export NAME=${NAME:-kube}
export CLUSTERS=${CLUSTERS:-${TMPDIR:-/tmp}/clusters}
STATE=$CLUSTERS/$NAME
# A cluster keeps the options of its first start.
# shellcheck source=/dev/null
if [ -e "$STATE/options" ]; then . "$STATE/options"; fi
: "${NODES:=3}" "${PROXY:=iptables}" "${STACK:=ipv4}" "${TOPOLOGY:=lan}" "${POD_CIDR:=}" "${EVICT_AFTER:=300}" "${API_PORT:=6443}"
: "${STRICT:=}" "${LEAN:=}" "${LIKE:=}" "${CONTAINERD_BIN:=}" "${CNI_BIN:=/usr/lib/cni}" "${K8S_BIN:=$STATE/bin}"
export KUBECONFIG=$STATE/pki/admin.conf

OUTSIDE4=203.0.113.1
OUTSIDE6=2001:db8:ffff::1

# place NODE [SHIFT]: sets NUMBER, and for both families the node's address, prefix length and gateway.
place() {
  local shift=${2:-$(cat "$STATE/shift" 2>/dev/null || echo 0)}
  if [ "$1" = cp ]; then NUMBER=0; else NUMBER=${1#n}; fi
  if [ "$TOPOLOGY" = routed ]; then
    IP4=198.51.100.$((8 * NUMBER + 2)) PREFIX4=29 GATEWAY4=198.51.100.$((8 * NUMBER + 1))
    IP6=2001:db8:0:$((NUMBER + 1))::2 GATEWAY6=2001:db8:0:$((NUMBER + 1))::1
  else
    IP4=198.51.100.$((10 + NUMBER + shift)) PREFIX4=24 GATEWAY4=198.51.100.1
    IP6=2001:db8::$((10 + NUMBER + shift)) GATEWAY6=2001:db8::1
  fi
}
# It stays when the nodes get other addresses, as a load balancer's does.
API=$(place cp 0; echo "$IP4")

is_dual() { [ "$STACK" = dual ]; }
all_nodes() { ls "$STATE/nodes" 2>/dev/null; }
is_on() { grep -qsa "boot.sh.$1.$NAME" "/proc/$(cat "$STATE/nodes/$1/pid" 2>/dev/null || echo 0)/cmdline"; }

# outside COMMAND...: on the router.  on NODE COMMAND...: on a node.
outside() { PATH=$K8S_BIN:$PATH nsenter --net="/run/netns/$NAME-outside" -- "$@"; }
on() { nsenter --target "$(cat "$STATE/nodes/$1/pid")" --mount --uts --ipc --net --pid -- "${@:2}"; }
kubectl() { outside kubectl "$@"; }
helm() { outside helm "$@"; }

# retry SECONDS COMMAND...: most commands start kubectl, so a long wait asks less often.
retry() {
  local since=$SECONDS
  until "${@:2}" >/dev/null 2>&1; do
    if ((SECONDS - since > $1)); then echo "not within $1 s: ${*:2}" >&2; return 1; fi
    if ((SECONDS - since < 5)); then sleep 0.5; else sleep 1; fi
  done
}

# in_parallel WORDS COMMAND...: runs the command for each word, which becomes its last argument. Fails if one of them does.
in_parallel() {
  local word pid pids=() status=0
  for word in $1; do "${@:2}" "$word" & pids+=($!); done
  for pid in "${pids[@]}"; do wait "$pid" || status=$?; done
  return "$status"
}

# pack_image FOLDER NAME:TAG COMMAND-AS-JSON: prints an image archive of the folder. Leaves its parts in the current folder.
pack_image() {
  tar -C "$1" -cf layer.tar .
  jq -n --argjson command "$3" --arg layer "sha256:$(openssl sha256 -r layer.tar | cut -d' ' -f1)" \
    --arg architecture "$(dpkg --print-architecture)" '{architecture: $architecture,
    os: "linux", config: {Env: ["PATH=/usr/local/bin:/usr/sbin:/bin"], Cmd: $command}, rootfs: {type: "layers", diff_ids: [$layer]}}' >config.json
  jq -n --arg tag "$2" '[{Config: "config.json", RepoTags: [$tag], Layers: ["layer.tar"]}]' >manifest.json
  tar -c config.json manifest.json layer.tar
}
