#!/bin/bash
# record-killed.sh PROGRAMS FOLDER: runs three servers of a release, and kills all of them with SIGKILL while pods are being added.
# Stores their data directories, and the addresses that they had answered, in the release's folder. Needs root and jq.
set -euo pipefail
if [ -z "${IS_ISOLATED:-}" ]; then
  # The programs then have their ports to themselves, and end with this script.
  IS_ISOLATED=1 exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
fi
usage='usage: record-killed.sh PROGRAMS FOLDER'
PATH=$(realpath "${1:?$usage}"):$PATH
folder=$(realpath "${2:?$usage}")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
ip link set lo up
export BERTH_ENDPOINTS=http://127.0.0.1:7400,http://127.0.0.2:7400,http://127.0.0.3:7400

retry() {
  local end=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > end)); then "$@"; return; fi
    sleep 0.1
  done
}

cni() { # COMMAND POD ANNOTATIONS
  jq --null-input --argjson annotations "$3" \
    '{cniVersion: "1.0.0", name: "pods", type: "bridge", runtimeConfig: {"io.kubernetes.cri.pod-annotations": $annotations},
      ipam: {type: "berth-cni", endpoints: (env.BERTH_ENDPOINTS | split(",")), node: "worker-1", vswitch: "pods"}}' |
    CNI_COMMAND=$1 CNI_CONTAINERID=$2 CNI_IFNAME=eth0 CNI_NETNS=/proc/1/ns/net CNI_PATH=. \
      CNI_ARGS="K8S_POD_NAMESPACE=shop;K8S_POD_NAME=$2;K8S_POD_UID=uid-$2" berth-cni
}

# add_pods CALLER: adds pods until the servers are gone. Every fourth pod is static, and every fifth is deleted again.
add_pods() {
  local number pod annotations answer
  for ((number = 1; ; number++)); do
    pod=pod-$1-$number annotations='{}'
    if ((number % 4 == 0)); then annotations='{"berth.io/static-address": "never"}'; fi
    answer=$(cni ADD "$pod" "$annotations") || return 0
    if ((number % 5 == 0)); then
      cni DEL "$pod" "$annotations" >/dev/null || return 0
    else
      jq --raw-output --arg pod "$pod" '"\($pod) \(.ips[].address | split("/")[0])"' <<<"$answer" >>answered
    fi
  done
}

has_enough_answers() { (($(wc --lines <answered) >= 100)); }

# The servers know each other by name, so that the test can run them on other addresses. killed.rs has the same names and peer port.
members=()
for number in 1 2 3; do
  echo "127.0.0.$number berth-$number" >>hosts
  members+=(--member "name=berth-$number,client=http://127.0.0.$number:7400,peer=http://berth-$number:7391")
done
servers=()
for number in 1 2 3; do
  berthd --name "berth-$number" --data-dir "berth-$number" --bootstrap "${members[@]}" --hosts-file hosts \
    --advertise-peer "http://berth-$number:7391" \
    --listen-client "127.0.0.$number:7400" --listen-peer "127.0.0.$number:7391" --listen-metrics "127.0.0.$number:7402" \
    --tick-ms 250 --ballast-mib 0 --snapshot-every-entries 64 --snapshot-keep-entries 4 --log-filter error &
  servers+=($!)
done
retry berthctl vswitch create pods --zone a --cidr 10.40.0.0/22
berthctl node register worker-1 --zone a --identity machine-1 >/dev/null
for caller in $(seq 6); do add_pods "$caller" & done
retry has_enough_answers
kill -KILL "${servers[@]}"
wait

rm --force --recursive berth-?/{lock,ballast,backups}
tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$folder/killed.tar.gz" berth-?
LC_ALL=C sort answered >"$folder/answered.txt"
