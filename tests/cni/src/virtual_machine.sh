# Usage: ARGUMENTS PROGRAM OTHER_PROGRAM...
# Boots Debian's cloud kernel with these programs in memory, and runs the first. It installs nothing on the host.
# BERTH_TEST_KERNEL: the absolute path of another of Debian's kernel packages, unpacked with `dpkg -x`.
# BERTH_TEST_MIRROR: where Debian 11's kernel comes from, if the host's mirror no longer has it.
set -euo pipefail
arguments=$1 program=$2
shift
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

suite=''
[[ $arguments != *oldest_kernel::* ]] || suite=bullseye
kernel=${BERTH_TEST_KERNEL:-$(dirname "$program")/debian-kernel${suite:+-$suite}}
if [ -z "${BERTH_TEST_KERNEL-}" ] && [ ! -d "$kernel" ]; then
  apt=(-o APT::Sandbox::User=root)
  if [ -n "$suite" ]; then
    # Another release comes from the host's mirror too, with package lists of its own.
    mirror=${BERTH_TEST_MIRROR:-$(apt-get indextargets 'Label: Debian' | awk '/^Repo-URI:/ && !seen++ {print $2}')}
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:?run apt-get update, or set BERTH_TEST_MIRROR} $suite main" > sources.list
    mkdir -p lists/partial
    apt+=(-o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD")
    apt-get -qq "${apt[@]}" update || { echo "set BERTH_TEST_MIRROR to a mirror of Debian that has $suite"; exit 1; }
  fi
  download() { apt-get -qq "${apt[@]}" download "$(apt-cache "${apt[@]}" depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ {print $2}')"; }
  download || { apt-get -qq "${apt[@]}" update && download; }
  dpkg -x ./*.deb "$kernel.$$"
  mv -T "$kernel.$$" "$kernel"
fi

mkdir -p root/{bin,dev,proc,sys,run,tmp,var,usr/lib/cni}
ln -s /run root/var/run
cp "$@" $(command -v busybox ip tc nsenter bpftool nft conntrack ping iptables ip6tables ipvsadm) root/bin/
for name in env sh modprobe; do ln -s busybox "root/bin/$name"; done
cp --parents /usr/lib/cni/{ptp,portmap} /usr/lib/*/xtables/* /etc/protocols root
if [[ $arguments == *::bgp::* ]]; then
  cp --parents /usr/sbin/bird{,c} /usr/lib/frr/{zebra,bgpd} /etc/{passwd,group} root
  mkdir -m 1777 root/var/tmp
fi
if [[ $arguments == *real_ipvs::* || $arguments == *oldest_kernel::* ]]; then
  for tool in kube-proxy ipset ip{,6}tables-{save,restore}; do
    path=$(command -v "$tool") || { echo "this test needs $tool on the PATH; see .ci/install"; exit 1; }
    cp "$path" root/bin/
  done
fi
if [[ $arguments == *::foreign_rules::* ]]; then
  cp $(command -v grep ss ipset ip{,6}tables-{nft,legacy} iptables-{nft,legacy}-{save,restore}) root/bin/
  (cd "$kernel" && cp --parents lib/modules/*/kernel/net/ipv{4/tcp_diag,[46]/netfilter/ip}* "$scratch/root")
  # With it the kernel loads each match's module by itself.
  mkdir -p root/sbin && ln -sf /bin/busybox root/sbin/modprobe
fi
{ ldd root/bin/* root/usr/{sbin,lib/cni,lib/frr}/* 2>/dev/null || true; } | awk '/^\t/' | grep -o '/[^ ]*' | sort -u | xargs cp --parents --target-directory=root
(cd "$kernel" && cp -r --parents lib/modules/*/kernel/{lib,net/{802*,llc,sched/{sch_ingress,cls_bpf}*,sctp/sctp.ko*,bridge/bridge.ko*,netfilter/{nf*,x*,ipset,ipvs/ip_vs{,_rr}.ko*},ipv4/{inet,tcp,udp}_diag*,ipv[46]/{netfilter/{nf*,*REJECT*},*udp_tunnel*}},drivers/net/{veth*,dummy*,ipvlan,vxlan}} "$scratch/root")
busybox depmod -b root "$(ls root/lib/modules)"

cat > root/init <<END
#!/bin/busybox sh
export PATH=/bin BERTH_BIN_DIR=/bin BERTH_IN_VIRTUAL_MACHINE=1 BERTH_TEST_DATA_PATH=${BERTH_TEST_DATA_PATH-}
busybox mount -t proc proc /proc
busybox mount -t sysfs sys /sys
busybox mount -t cgroup2 cgroup /sys/fs/cgroup
busybox modprobe -a tcp_diag udp_diag
busybox mount -t devtmpfs dev /dev
busybox mount -t tmpfs run /run
busybox ln -s /proc/self/fd/0 /dev/stdin
busybox modprobe -a sch_ingress cls_bpf veth bridge nf_tables nft_ct nft_chain_nat nft_nat nft_masq nft_compat nft_fib_inet nf_conntrack_netlink ipt_REJECT ip6t_REJECT $(echo xt_{addrtype,comment,mark,multiport,nat,tcpudp,MASQUERADE})
# Only older kernels have it as a module.
busybox modprobe -q nft_counter
/bin/$(basename "$program") $arguments
echo "exit status \$?"
busybox poweroff -f
END
chmod +x root/init
(cd root && find . | cpio --create --format=newc --quiet) > initramfs

# Without random addresses qemu translates each program once, not at each start.
# With -icount the guest's clock counts its instructions and skips its idle time, so a busy host cannot make a deadline pass in there.
timeout --foreground 2400 qemu-system-x86_64 -accel tcg -icount shift=0,sleep=off -m 2048 -nodefaults -display none -serial stdio -no-reboot \
  -kernel "$kernel"/boot/vmlinuz-* -initrd initramfs -append 'console=ttyS0 loglevel=1 panic=-1 mitigations=off cryptomgr.notests no_timer_check norandmaps'
