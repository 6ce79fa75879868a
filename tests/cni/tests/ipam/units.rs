//! The systemd units: what they tell a reader to type on a fresh machine works, and they never give up.

use std::fs;
use std::path::Path;
use std::process::Command;

use berth_testkit::process::program;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/systemd");

/// Runs in namespaces of its own: what it does to /etc, /var/lib and /usr/local/bin, and on which ports it listens, nobody else sees.
const FRESH_MACHINE: &str = r#"
set -eu
mount --make-rprivate /
mkdir etc lib bin
cp -a /etc/. etc/
cp "$BERTHD" bin/berthd
mount --bind etc /etc
mount --bind lib /var/lib
mount --bind bin /usr/local/bin
ip link set lo up
cd "$UNITS"
sed -n 's/^#   //p' berthd.service > /etc/typed
grep -E '^(useradd|install) ' /etc/typed > /etc/prepare
sh -eu /etc/prepare
cat >> /etc/berth/berthd.toml <<'MEMBERS'
[[members]]
name = "berth-1"
client = "http://127.0.0.1:7400"
peer = "http://127.0.0.1:7401"
MEMBERS
until_ready() {
  : > /etc/said
  "$@" >> /etc/said 2>&1 &
  for _ in $(seq 1200); do
    if grep -q ' ready ' /etc/said; then kill -TERM $!; wait $! || true; return; fi
    kill -0 $! || break
    sleep 0.1
  done
  cat /etc/said
  exit 1
}
until_ready $(grep '^runuser ' /etc/typed)
until_ready runuser --user berth -- $(sed -n 's/^ExecStart=//p' berthd.service)
"#;

/// Promise: the commands in the head of berthd.service, typed on a machine that has never seen Berth, begin a cluster that the unit's own
/// command goes on with.
#[test]
fn the_first_start_works_as_it_is_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let output = Command::new("unshare")
        .args([
            "--mount",
            "--net",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            "-c",
            FRESH_MACHINE,
        ])
        .current_dir(folder.path())
        .env("BERTHD", program("berthd"))
        .env("UNITS", FOLDER)
        .output()
        .expect("unshare runs");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success(), "{said}");
}

/// Promise: a unit starts its program again however often a file was not there yet.
#[test]
fn a_unit_never_gives_up() {
    for name in ["berthd.service", "berth-agent.service"] {
        let unit = fs::read_to_string(Path::new(FOLDER).join(name)).expect("the unit");
        for line in ["Restart=always", "StartLimitIntervalSec=0"] {
            assert!(unit.lines().any(|one| one == line), "{name}: {line}");
        }
    }
}
