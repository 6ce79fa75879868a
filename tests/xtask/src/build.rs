//! Builds the programs that people get.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;

/// Where the built programs are.
#[derive(Debug, Clone)]
pub struct Programs {
    /// The server.
    pub berthd: PathBuf,
    /// The CNI plugin.
    pub berth_cni: PathBuf,
    /// The command line.
    pub berthctl: PathBuf,
}

/// What a container runtime looks for among its plugins.
pub const PLUGIN: &str = "berth-cni";
/// All that people get.
pub const PROGRAMS: [&str; 5] = [
    "berth-agent",
    PLUGIN,
    "berth-operator",
    "berthctl",
    "berthd",
];

/// Where each of [`PROGRAMS`] is.
pub type Paths = BTreeMap<&'static str, PathBuf>;

/// Set while tests run: programs that are built already.
const BUILT: &str = "BERTH_BIN_DIR";

/// Builds them, the node agent beside them, and nothing else; cargo's own messages are shown.
pub fn programs(release: bool, interrupt: &Interrupt) -> Result<Programs> {
    match std::env::var_os(BUILT) {
        Some(folder) if !release => return Ok(Programs::in_folder(Path::new(&folder))),
        _ => {}
    }
    let mut cargo = cargo(&["berthd", "berth-cni", "berthctl", "berth-agent"])?;
    if release {
        cargo.arg("--release");
    }
    run(&mut cargo, interrupt)?;
    let folder = workspace::target()?.join(if release { "release" } else { "debug" });
    Ok(Programs::in_folder(&folder))
}

/// Builds all that people get. Runtimes' plugins are copied onto hosts with any C library, so ours is static if Rust has its musl target.
pub fn released(interrupt: &Interrupt) -> Result<Paths> {
    run(cargo(&PROGRAMS)?.arg("--release"), interrupt)?;
    let target = workspace::target()?;
    let mut paths = in_folder(&target.join("release"));
    let musl = format!("{}-unknown-linux-musl", std::env::consts::ARCH);
    let needs = format!("`rustup target add {musl}` and Debian's package musl-tools");
    if !is_installed(&musl)? {
        eprintln!("warning: {PLUGIN} needs glibc on the nodes; a static one takes {needs}");
    } else if succeeds(cargo(&[PLUGIN])?.args(["--release", "--target", &musl]))? {
        paths.insert(PLUGIN, target.join(musl).join("release").join(PLUGIN));
    } else {
        return Err(Error::new(format!(
            "{PLUGIN} does not build; see above. It needs {needs}"
        )));
    }
    Ok(paths)
}

fn is_installed(target: &str) -> Result<bool> {
    let output = Command::new("rustc")
        .args(["--print", "target-libdir", "--target", target])
        .output()
        .map_err(|error| Error::system("cannot run rustc", &error))?;
    Ok(Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

/// Those that are built already.
pub fn in_folder(folder: &Path) -> Paths {
    PROGRAMS.map(|name| (name, folder.join(name))).into()
}

/// Runs a build; cargo's own messages are shown.
pub fn run(cargo: &mut Command, interrupt: &Interrupt) -> Result<()> {
    let built = succeeds(cargo)?;
    interrupt.check()?;
    match built {
        true => Ok(()),
        false => Err(Error::new("the programs do not build; see above")),
    }
}

/// Would build these packages' programs.
pub fn cargo(packages: &[&str]) -> Result<Command> {
    let mut cargo = workspace::cargo();
    cargo
        .current_dir(workspace::root()?)
        .args(["build", "--locked", "--bins"]);
    for package in packages {
        cargo.args(["--package", package]);
    }
    Ok(cargo)
}

fn succeeds(cargo: &mut Command) -> Result<bool> {
    let status = cargo
        .status()
        .map_err(|error| Error::system("cannot run cargo", &error))?;
    Ok(status.success())
}

// === impl Programs ===

impl Programs {
    fn in_folder(folder: &Path) -> Self {
        Self {
            berthd: folder.join("berthd"),
            berth_cni: folder.join("berth-cni"),
            berthctl: folder.join("berthctl"),
        }
    }
}
