//! `cargo xtask demo serve`: one server on the default ports, with the subnet and the node of the README's examples.

use std::path::Path;
use std::process::Command;

use berth_testkit_core::berthd::{Listeners, ignore_inherited_options};
use berth_testkit_core::process::Log;

use super::control::Control;
use super::scratch::Scratch;
use super::{PROGRAMS, standing};
use crate::build;
use crate::child::Group;
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;

/// The same as in getting-started.md.
const SETUP: [&str; 2] = [
    "vswitch create pods --zone local --cidr 10.144.0.0/16",
    "node register worker-1 --zone local",
];

/// Leaves the server running. Only shell commands go to stdout, because the user's shell evaluates it.
pub fn serve(release: bool, interrupt: &Interrupt) -> Result<bool> {
    standing::check_can_keep()?;
    // The README's examples include a load test.
    let names = [&PROGRAMS[..], &["berth-loadtest"]].concat();
    let programs = build::programs(&names, release, interrupt)?;
    let scratch = Scratch::create()?;
    let mut command = Command::new(&programs.berthd);
    ignore_inherited_options(&mut command)
        .args(["--dev", "--ballast-mib", "0", "--disk-low-mib", "16"])
        .arg("--data-dir")
        .arg(scratch.path().join("data"));
    let log = Log::attach(&mut command, &scratch.path().join("berthd.log"))
        .map_err(|error| Error::system("cannot open a log file", &error))?;
    let mut server = Group::start(&mut command, "berthd")?;
    // The log decides, because an answer on the port could come from another server of the user's.
    let listeners = super::poll("the server", interrupt, || {
        if !server.is_running() {
            let why = log.tail();
            let message = format!("berthd has ended; remove this cause and try again:\n{why}");
            return Some(Err(Error::new(message)));
        }
        Listeners::of_ready_line(&log.text()).map(Ok)
    })??;
    let endpoint = listeners.endpoint();
    let endpoints = [endpoint.clone()];
    let control = Control::new(&programs.berthctl, &endpoints);
    for line in SETUP {
        control.json(&Vec::from_iter(line.split(' ')))?;
    }
    standing::remember(&[server.id()], scratch.path(), &endpoints)?;
    server.release();
    scratch.keep();

    eprintln!("A server runs at {endpoint}, with the subnet pods and the node worker-1.");
    eprintln!("End it with: cargo xtask demo stop");
    let folder = programs.berthctl.parent().unwrap_or(Path::new("."));
    let folder = folder.to_string_lossy().replace('\'', r"'\''");
    println!("export PATH='{folder}':\"$PATH\" BERTH_ENDPOINTS={endpoint}");
    Ok(true)
}
