//! Runs this very program again under Debian's kernel, which has VLAN and ipvlan as modules. qemu emulates it, so it needs no KVM.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use berth_testkit::namespace::Namespace;
use berth_testkit::process::binary;
use berth_testkit::shell::{run, try_run};

/// Whether this process runs there.
pub fn is_inside() -> bool {
    std::env::var_os("BERTH_IN_VIRTUAL_MACHINE").is_some()
}

/// The machine starts without them, and loads no module by itself.
pub fn load_vlan_and_ipvlan() {
    run("busybox", &["modprobe", "-a", "8021q", "ipvlan"]);
}

/// Of the kernel that this process runs on.
pub fn has_vlan_and_ipvlan() -> bool {
    let trial = Namespace::new("trial");
    let lines = [
        "link add name below type veth",
        "link add link below type vlan id 7",
        "link add link below type ipvlan",
    ];
    trial.inside(|| {
        lines.iter().all(|line| {
            try_run("ip", &line.split(' ').collect::<Vec<_>>())
                .status
                .success()
        })
    })
}

/// Prints the console as it comes. Returns it if the program succeeded.
pub fn run_again(arguments: &str) -> Option<String> {
    let programs = ["berthd", "berthctl", "berth-agent", "berth-cni"]
        .map(|name| binary(name).unwrap_or_else(|error| panic!("{error}")));
    let mut command = Command::new("bash");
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
