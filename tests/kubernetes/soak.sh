# shellcheck shell=bash
# What `cargo xtask soak --kubernetes` does to its cluster. Source it in a run's folder, also to look at a run that goes on.
export NAME=${PWD##*/} CLUSTERS=$PWD NODES=2 STACK=dual TOPOLOGY=routed PROXY=iptables CNI_BIN=none LEAN=1 XDG_CONFIG_HOME=$PWD/config
. "$(dirname "${BASH_SOURCE[0]}")/env.sh"

add_version() { # TAG PROGRAMS CHART
  mkdir -p "$STATE/images"
  "$HARNESS/image.sh" "$2" "$1" >"$STATE/images/berth-$1.tar"
  cp -r "$3" "chart-$1"
  strip -o bin/berthctl "$2/berthctl"
  ln -sf berthctl bin/kubectl-berth
}

# Serves the API on a socket until the input closes, and then removes the cluster.
keep_cluster() {
  set +e
  {
    retry 300 outside true
    exec nsenter --net="/run/netns/$NAME-outside" "$K8S_BIN/kubectl" proxy --unix-socket api.sock 2>/dev/null
  } &
  cat >/dev/null
  kill $!
  for node in $(all_nodes); do mkdir -p "logs/$node" && cp "$STATE/nodes/$node"/log/* "logs/$node"; done
  rm -rf bin config
  "$HARNESS/down.sh" --wipe
}

log_in() {
  outside bin/kubectl-berth login
  kubectl --namespace berth get services --output json |
    jq -r '[.items[] | select(.metadata.name | test("^berth-[0-9]$")) | "https://\(.spec.clusterIP):7400"] | join(",")' >endpoints
}
# From the control plane's network, so that it works without the API server.
berthctl() { BERTH_ENDPOINTS=$(<endpoints) timeout 30 nsenter --net="/run/netns/$NAME-cp" bin/berthctl "$@"; }

# A short cooling period lets addresses change hands during one fault. In so small a subnet, nodes keep none warm by themselves.
configure() {
  kubectl wait --for=condition=Ready node --all
  kubectl patch vswitch pods --type merge --patch '{"spec": {"cooling": "5s"}}'
  for node in $(all_nodes); do berthctl node register "$node" --zone default --warm-target 2; done
  announce
  berthctl check
}

# The pods' subnet, by BGP. Each node has its own link to the router, and so its own peer. An old release cannot announce.
announce() {
  local node kind
  kind=$(kubectl get crd bgppeers.berth.io --ignore-not-found --output name)
  if [ -z "$kind" ] || [ -e announced ]; then return 0; fi
  {
    echo "router id $OUTSIDE4; protocol device {} protocol kernel { ipv4 { export all; }; } protocol kernel { ipv6 { export all; }; }"
    for node in $(all_nodes); do
      place "$node"
      echo "protocol bgp $node { local as 64513; neighbor $IP4 as 64512; passive; error wait time 1, 5;
        ipv4 { import all; export none; }; ipv6 { import all; export none; }; }"
    done
  } | "$HARNESS/router.sh" bird
  for node in $(all_nodes); do
    place "$node"
    kubectl apply --filename - <<END
apiVersion: berth.io/v1beta1
kind: BGPPeer
metadata: {name: $node}
spec: {myASN: 64512, peerASN: 64513, peerAddress: $GATEWAY4, nodeSelectors: [{matchLabels: {kubernetes.io/hostname: $node}}]}
END
  done
  kubectl patch vswitch pods --type merge --patch '{"spec": {"announce": "bgp"}}'
  kubectl wait --for='jsonpath={.status.established}=1' bgppeers --all --timeout=180s
  touch announced
}

routes_by() { [[ $(outside ip route show table all "$2") == *" dev $1 "* ]]; } # NODE ADDRESS
answers_router() { [ "$(outside timeout 3 bash -c "od -An -N4 -tu4 --endian=big </dev/tcp/$2/$3" | xargs)" = "$1" ]; } # ID ADDRESS PORT
# The router has a host route to each static pod's node, and each pod that no policy selects answers it. Slots that churn are left out.
check_outside() { # PORT FIRST-BUSY-SLOT
  local pods name node role id address
  announce
  [ -e announced ] || return 0
  pods=$(kubectl get pods --output json | jq --exit-status --raw-output --argjson busy "$2" '.items[] |
    select((.metadata.labels.slot | tonumber) < $busy and .metadata.deletionTimestamp == null) |
    "\(.metadata.name) \(.spec.nodeName) \(.metadata.labels.role) \(.spec.containers[0].command[2]) \(.status.podIPs[].ip)"')
  echo "$pods"
  while read -r name node role id address; do
    if [[ $name == static-* ]]; then retry 20 routes_by "$node" "$address"; fi
    if [[ $role =~ Web|Guest ]]; then retry 20 answers_router "$id" "$address" "$1"; fi
  done <<<"$pods"
}

# The program's processes in the cgroups of these nodes. It has no arguments, unlike `berth-operator node` beside the agent.
pids_of() { # PROGRAM NODE...
  local root node pid words
  root=$(findmnt --types cgroup2 --noheadings --first-only --output TARGET)
  for node in "${@:2}"; do find "$root/$NAME-$node" -name cgroup.procs -exec cat {} + || true; done | while read -r pid; do
    if mapfile -d '' words <"/proc/$pid/cmdline" && [ "${words[*]}" = "$1" ]; then echo "$pid"; fi
  done
} 2>/dev/null
signal_program() { # SIGNAL PROGRAM NODE...
  local pids
  mapfile -t pids < <(pids_of "${@:2}")
  ((${#pids[@]})) && kill "-$1" "${pids[@]}"
}
# Also hits each process that the kubelet starts meanwhile. If another fault keeps the program down, it waits for one.
keep_signalling() { # SIGNAL PROGRAM SECONDS NODE...
  local end=$((SECONDS + $3))
  until signal_program "$1" "$2" "${@:4}"; do
    ((SECONDS < end + 300)) || return
    sleep 2
  done
  while sleep 2 && ((SECONDS < end)); do signal_program "$1" "$2" "${@:4}" || true; done
}
kill_program() { keep_signalling KILL "$@"; }
freeze_program() {
  keep_signalling STOP "$@"
  signal_program CONT "$1" "${@:3}" || true
}

power_cycle() { # SECONDS NODE
  "$HARNESS/node.sh" off "$2"
  sleep "$1"
  "$HARNESS/node.sh" on "$2"
}

# On the router, because DataPath V2's packets pass by a node's own rules.
drop_packets() { # SECONDS NODE MATCH...
  local match rules=
  for match in "${@:3}"; do rules+="iifname $2 $match drop; oifname $2 $match drop; "; done
  outside nft "table inet fault$$ { chain forward { type filter hook forward priority -1; $rules }; }"
  sleep "$1"
  outside nft delete table inet "fault$$"
}
partition() { drop_packets "$1" "$2" ''; }
cut_off() { drop_packets "$1" "$2" 'tcp dport 7400-7401' 'tcp sport 7400-7401'; }

stop_api_server() { # SECONDS
  on cp touch /run/hold/kube-apiserver
  on cp kill -KILL "$(on cp cat /run/kube-apiserver.pid)"
  sleep "$1"
  on cp rm /run/hold/kube-apiserver
  retry 300 curl --fail --unix-socket api.sock http://localhost/readyz
}

restore_backup() { # NAME
  outside bin/kubectl-berth restore --backup "$1" --force --yes --confirm-unknown-nodes --reason soak
}

# Evidence, in state/TIME. What is down leaves its error there.
save_nodes() (
  set +e
  folder=state/$(date --utc +%H%M%S)
  mkdir -p "$folder"
  outside birdc -s "$STATE/router/bird.ctl" show route all >"$folder/router" 2>&1
  for node in $(all_nodes); do
    is_on "$node" || continue
    on "$node" timeout 20 bash -xc 'ip route show table all; ip neighbour; nft list ruleset' >"$folder/$node" 2>&1
    for pid in $(pids_of berth-agent "$node"); do
      BERTH_AGENT_BPF_DIR=/host/sys/fs/bpf/berth timeout 20 nsenter --target "$pid" --all /usr/local/bin/berth-agent inspect --all
    done >>"$folder/$node" 2>&1
  done
  true
)
save_cluster() (
  set +e
  folder=state/$(date --utc +%H%M%S)
  mkdir -p "$folder"
  kubectl get nodes,pods,endpointslices,events --all-namespaces --output wide --request-timeout 20s >"$folder/kubernetes" 2>&1
  { berthctl status && berthctl node list && berthctl allocation list && berthctl history --since 15m --all; } >"$folder/ledger" 2>&1
  true
)
