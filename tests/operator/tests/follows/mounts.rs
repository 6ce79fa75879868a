//! `berth-operator prepare-node`, on nodes that are namespaces of the test's own.

use std::process::Command;

use berth_testkit::process::program;

/// The shell is the node's runtime, and `prepare` runs in a mount namespace of its own, as a container does.
const NODES: &str = r#"
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /run
prepare() { unshare --mount "$OPERATOR" prepare-node --data-path "$1"; }
export -f prepare
pin=/sys/fs/bpf/berth/forward

prepare v1
test "$(findmnt --noheadings --output PROPAGATION /run | tail -n 1)" = shared
test "$(stat --file-system --format %T /sys/fs/bpf)" = sysfs
prepare auto
mkdir $pin
mount --make-shared /sys/fs/bpf
for path in v1 auto; do
  unshare --net --mount --propagation unchanged bash -exc "
    test -e $pin; prepare $path; test ! -e $pin
    mkdir -p $pin/own; prepare $path; test -e $pin/own"
done
prepare auto
test -e $pin
test ! -e $pin/own
"#;

/// Promise: a node without shared mounts or a bpffs gets both, and its pins outlive a restart. A second node on that bpffs sees
/// them at first (control), and then has its own.
#[test]
#[ignore = "needs root"]
fn each_node_keeps_its_own_pins() {
    let output = Command::new("unshare")
        .args(["--net", "--mount", "bash", "-exc", NODES])
        .env("OPERATOR", program("berth-operator"))
        .output()
        .expect("unshare runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
