#!/bin/bash
# etcd.sh save|restore: takes a snapshot of the cluster's etcd, or goes back to it. It needs the etcdctl that lies beside etcd.
set -euo pipefail
. "$(dirname "$0")/env.sh"
etcdctl=$(dirname "$(realpath "$K8S_BIN/etcd")")/etcdctl
snapshot=/var/lib/etcd-saved.db

stop() { # NODE PROGRAM...
  # shellcheck disable=SC2016 # the node's shell expands them
  on "$1" bash -c 'for program; do
    touch "/run/hold/$program"
    pid=$(cat "/run/$program.pid") && kill -KILL "$pid" && tail --pid "$pid" --sleep-interval 0.1 --follow /dev/null
  done; true' - "${@:2}"
}
start() { on "$1" env --chdir /run/hold rm "${@:2}"; }

# All of Kubernetes' programs restart, because their caches are ahead of the snapshot. The pods run on.
restore() {
  local node workers=()
  for node in $(all_nodes); do
    if is_on "$node" && ! on "$node" test -e /run/hold/kubelet; then workers+=("$node"); fi
  done
  on cp "$etcdctl" snapshot restore "$snapshot" --data-dir /var/lib/etcd-restored
  stop cp kube-{scheduler,controller-manager,apiserver} etcd
  for node in "${workers[@]}"; do stop "$node" kubelet kube-proxy; done
  on cp rm -r /var/lib/etcd
  on cp mv /var/lib/etcd-restored /var/lib/etcd
  start cp etcd kube-apiserver
  retry 300 kubectl get --raw /readyz
  start cp kube-{controller-manager,scheduler}
  for node in "${workers[@]}"; do start "$node" kubelet kube-proxy; done
}

case ${1:-} in
  save) on cp "$etcdctl" --endpoints http://127.0.0.1:2379 snapshot save "$snapshot" ;;
  restore) restore ;;
  *) echo "usage: etcd.sh save|restore" >&2; exit 2 ;;
esac
