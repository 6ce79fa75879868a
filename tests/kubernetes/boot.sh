#!/bin/bash
# Process 1 of a node. Its /etc, /opt/cni, /var/lib and /var/log are on its own disk; /run and the boot id are new at each start.
set -eu
. "$(dirname "$0")/env.sh"
node=$1 folder=$STATE/nodes/$1 pki=$STATE/pki
place "$node"
cd /
hostname "$node"
PATH=${CONTAINERD_BIN:+$CONTAINERD_BIN:}$PATH

mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/{cgroup,fake,hold,lock}
# A sysfs that shows the node's own interfaces.
mount --move /sys/fs/cgroup /run/cgroup
umount --lazy /sys
mount -t sysfs sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup
mkdir -p "$folder"/{disk/etc,overlay}
mount -t overlay -o "lowerdir=/etc,upperdir=$folder/disk/etc,workdir=$folder/overlay" overlay /etc
# Not all of /opt, which may have this checkout or Kubernetes' programs.
for path in /opt/cni /opt/containerd /var/lib /var/log /etc/cni; do
  mkdir -p "$folder/disk/own$path" "$path"
  mount --bind "$folder/disk/own$path" "$path"
done
if [ ! -e /opt/cni/bin ]; then
  mkdir -p /opt/cni/bin /etc/cni/net.d /etc/kubernetes /etc/containerd
  [ "$CNI_BIN" = none ] || cp "$CNI_BIN"/* /opt/cni/bin/
  [ -z "$STRICT" ] || chown --recursive 999 /opt/cni/bin /etc/cni/net.d
  rm -f /etc/machine-id /etc/resolv.conf
  tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
  touch /etc/resolv.conf
fi

case " $LIKE " in
  *" $node=kind "*)
    tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    cp /usr/lib/cni/{host-local,loopback,portmap,ptp} /opt/cni/bin/
    mount -o remount,bind,ro /sys
    ;;
  *" $node=k3d "*)
    rm -f /etc/machine-id
    # A new /var, in which run is no link to /run.
    mkdir /run/var
    mount -t tmpfs -o mode=755 tmpfs /run/var
    for path in /var/*; do
      if [ -d "$path" ] && [ ! -L "$path" ]; then mount --mkdir --rbind "$path" "/run$path"; fi
    done
    mount --mkdir -t tmpfs tmpfs /run/var/run
    mount --move /run/var /var
    ;;
esac

# fake FILE VALUE: for what is in /proc/sys once for the whole machine. kubelet finds its settings made, and leaves them alone.
fake() { echo "$2" >"/run/fake/${1##*/}"; mount --bind "/run/fake/${1##*/}" "/proc/sys/$1"; }
fake kernel/random/boot_id "$(cat /proc/sys/kernel/random/uuid)"
fake vm/overcommit_memory 1
fake vm/panic_on_oom 0
fake kernel/panic 10
fake kernel/panic_on_oops 1
fake kernel/keys/root_maxkeys 1000000
fake kernel/keys/root_maxbytes 25000000
mount --make-rshared /

# What kubeadm's manual asks for.
sysctl -qe net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1
addresses=$IP4 services=10.96.0.0/16
if is_dual; then
  sysctl -q net.ipv6.conf.all.forwarding=1
  addresses+=,$IP6 services+=,fd00:96::/112
fi

# Each container gets a new /proc. A hook, which runs in the container's root folder, shows it the node's boot id.
ctr oci spec | jq --arg mount "$(command -v mount)" 'del(.process.rlimits) | .hooks.createContainer = [{path: $mount,
  args: ["mount", "--no-mtab", "--bind", "/run/fake/boot_id", "proc/sys/kernel/random/boot_id"]}]' >/etc/containerd/base.json
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  cni = {bin_dir = "/opt/cni/bin", conf_dir = "/etc/cni/net.d"}
  registry = {config_path = "/etc/containerd/certs.d"}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  base_runtime_spec = "/etc/containerd/base.json"
END
cat >/etc/kubernetes/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $pki/ca.pem}}
tlsCertFile: $pki/$node.pem
tlsPrivateKeyFile: $pki/$node.key
cgroupRoot: /$NAME-$node
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
localStorageCapacityIsolation: false
volumePluginDir: /var/lib/kubelet/volume-plugins
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
END
if [ -n "$LEAN" ]; then
  export GOGC=300 GOMAXPROCS=1
  cat >>/etc/kubernetes/kubelet.yaml <<END
featureGates: {KubeletCrashLoopBackOffMax: true}
crashLoopBackOff: {maxContainerRestartPeriod: 20s}
END
fi

# service NAME COMMAND...: started again whenever it ends, except while /run/hold/NAME exists. Its pid is in /run/NAME.pid.
service() {
  while true; do
    if [ ! -e "/run/hold/$1" ]; then
      "${@:2}" >>"$folder/log/$1.log" 2>&1 &
      echo $! >"/run/$1.pid"
      wait $! || true
    fi
    sleep 1
  done &
}

taints=
if [ "$node" = cp ]; then
  taints='node-role.kubernetes.io/control-plane=:NoSchedule'
  service etcd "$K8S_BIN/etcd" --data-dir /var/lib/etcd --unsafe-no-fsync --log-level warn \
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380
  service kube-apiserver "$K8S_BIN/kube-apiserver" --etcd-servers http://127.0.0.1:2379 --advertise-address "$API" --secure-port "$API_PORT" \
    --service-cluster-ip-range "$services" --allow-privileged --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction \
    ${STRICT:+--admission-control-config-file "$HARNESS/strict.yaml"} \
    --client-ca-file "$pki/ca.pem" --tls-cert-file "$pki/apiserver.pem" --tls-private-key-file "$pki/apiserver.key" \
    --kubelet-client-certificate "$pki/apiserver.pem" --kubelet-client-key "$pki/apiserver.key" --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc.cluster.local \
    --service-account-key-file "$pki/accounts.key" --service-account-signing-key-file "$pki/accounts.key" \
    --default-not-ready-toleration-seconds "$EVICT_AFTER" --default-unreachable-toleration-seconds "$EVICT_AFTER"
  service kube-controller-manager "$K8S_BIN/kube-controller-manager" --kubeconfig "$pki/controller-manager.conf" \
    --secure-port 0 --leader-elect=false --use-service-account-credentials --service-account-private-key-file "$pki/accounts.key" \
    --root-ca-file "$pki/ca.pem" --cluster-signing-cert-file "$pki/ca.pem" --cluster-signing-key-file "$pki/ca.key" \
    --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins ${POD_CIDR:+--allocate-node-cidrs --cluster-cidr "$POD_CIDR"}
  service kube-scheduler "$K8S_BIN/kube-scheduler" --kubeconfig "$pki/scheduler.conf" --secure-port 0 --leader-elect=false
fi

service containerd containerd
retry 120 ctr version
for archive in "$STATE"/images/*; do
  [ -e "/var/lib/containerd/${archive##*/}.loaded" ] || ctr --namespace k8s.io images import "$archive"
  touch "/var/lib/containerd/${archive##*/}.loaded"
done
service kubelet "$K8S_BIN/kubelet" --config /etc/kubernetes/kubelet.yaml --kubeconfig "$pki/$node.conf" --node-ip "$addresses" \
  ${LEAN:+--housekeeping-interval 60s} ${taints:+--register-with-taints "$taints"}
[ "$PROXY" = none ] || service kube-proxy "$K8S_BIN/kube-proxy" --kubeconfig "$pki/proxy.conf" --proxy-mode "$PROXY" \
  ${POD_CIDR:+--cluster-cidr "$POD_CIDR"} --oom-score-adj 0 --conntrack-max-per-core 0

touch /run/booted
wait
