//! Runs this very program again under Debian's kernel, which has VLAN, ipvlan and VXLAN as modules. qemu emulates it, so it needs no KVM.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use berth_testkit::download;
use berth_testkit::namespace::Namespace;
use berth_testkit::process::binary;
use berth_testkit::shell::{run, try_run};

pub use crate::admin::is_emulated as is_inside;
use crate::admin::until;

/// The machine starts without them, and loads no module by itself.
pub fn load_vlan_and_ipvlan() {
    run("busybox", &["modprobe", "-a", "8021q", "ipvlan"]);
}

/// The machine starts without it, too.
pub fn load_vxlan() {
    run("busybox", &["modprobe", "vxlan"]);
}

/// The same for SCTP sockets.
pub fn load_sctp() {
    run("busybox", &["modprobe", "sctp"]);
}

/// The same for kube-proxy's mode `ipvs`.
pub fn load_ipvs() {
    run("busybox", &["modprobe", "-a", "ip_vs_rr", "dummy"]);
}

/// The same for the rules that the real kube-proxy writes in that mode.
pub fn load_ipsets() {
    let sets = [
        "bitmap_port",
        "hash_ip",
        "hash_ipport",
        "hash_ipportip",
        "hash_ipportnet",
    ];
    for set in sets {
        run("busybox", &["modprobe", &format!("ip_set_{set}")]);
    }
    run("busybox", &["modprobe", "-a", "xt_set", "xt_conntrack"]);
}

/// Loads these modules, and those that they need.
pub fn load(modules: &[&str]) {
    run("busybox", &[&["modprobe", "-a"], modules].concat());
}

/// Unloads these modules in this order, so that the kernel lacks them until [`load`]. It waits,
/// because the tables of a deleted namespace keep using a module for a moment.
pub fn withhold(modules: &[&str]) {
    for module in modules {
        until(&format!("{module} is unused"), || {
            try_run("busybox", &["rmmod", module]).status.success()
        });
    }
}

/// From now on the kernel loads the modules that it needs, as on a real node.
pub fn load_modules_on_demand() {
    std::fs::write("/proc/sys/kernel/modprobe", "/bin/modprobe").expect("root may set it");
}

/// Of the kernel that this process runs on.
pub fn has_vlan_and_ipvlan() -> bool {
    can_add(&[
        "name below type veth",
        "link below type vlan id 7",
        "link below type ipvlan",
    ])
}

/// Of the kernel that this process runs on.
pub fn has_vxlan() -> bool {
    can_add(&["type vxlan id 7 dstport 4789"])
}

/// Runs the calling test. If this kernel lacks VXLAN, it says so and runs the test under Debian's.
pub fn with_vxlan(test: impl FnOnce()) {
    if is_inside() {
        load_vxlan();
    } else if !has_vxlan() {
        // Not eprintln, which the test harness would hide.
        writeln!(
            std::io::stderr(),
            "This kernel lacks VXLAN, so the test runs under Debian's, in qemu."
        )
        .expect("written");
        return run_test_again();
    }
    test();
}

/// Runs the calling test under Debian's kernel, where it must pass.
pub fn run_test_again() {
    let thread = std::thread::current();
    let name = thread.name().expect("the harness names a test's thread");
    let console = run_again(&format!(
        "--exact {name} --include-ignored --nocapture --color never --test-threads 2"
    ));
    assert!(console.is_some_and(|console| console.contains(" 1 passed")));
}

fn can_add(links: &[&str]) -> bool {
    Namespace::new("trial").inside(|| {
        links.iter().all(|link| {
            let words = ["link", "add"].into_iter().chain(link.split(' '));
            try_run("ip", &Vec::from_iter(words)).status.success()
        })
    })
}

/// Prints the console as it comes. Returns it if the program succeeded.
pub fn run_again(arguments: &str) -> Option<String> {
    let programs = ["berthd", "berthctl", "berth-agent", "berth-cni"]
        .map(|name| binary(name).unwrap_or_else(|error| panic!("{error}")));
    // The script downloads the kernel. The virtual machine has no network card.
    let mut command = download::command("bash");
    command.args([
        "-c",
        include_str!("virtual_machine.sh"),
        "virtual_machine.sh",
        arguments,
    ]);
    command
        .arg(std::env::current_exe().expect("a path"))
        .args(programs);
    let mut machine = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .expect("bash runs");
    let mut console = String::new();
    for line in BufReader::new(machine.stdout.take().expect("a pipe"))
        .split(b'\n')
        .map_while(Result::ok)
    {
        let line = String::from_utf8_lossy(&line);
        println!("{}", line.trim_end());
        console += &line;
    }
    let has_run = machine.wait().expect("it ends").success();
    (has_run && console.contains("exit status 0")).then_some(console)
}
