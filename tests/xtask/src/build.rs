//! Builds the programs that people get.

pub mod progress;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use berth_testkit_core::sources;

use crate::architecture::Architecture;
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;

#[derive(Debug, Clone)]
pub struct Programs {
    pub berthd: PathBuf,
    pub berth_cni: PathBuf,
    pub berthctl: PathBuf,
}

/// What a container runtime looks for among its plugins.
pub const PLUGIN: &str = "berth-cni";
pub const PROGRAMS: [&str; 6] = [
    "berth-agent",
    PLUGIN,
    "berth-loadtest",
    "berth-operator",
    "berthctl",
    "berthd",
];

pub type Paths = BTreeMap<&'static str, PathBuf>;

/// Set while tests run: programs that are built already.
const BUILT: &str = "BERTH_BIN_DIR";
/// A test program that needs no crate that the server does not.
const SMALL_TEST: &str = "adapters";

/// Builds these programs, or all for a release; cargo's own messages are shown.
pub fn programs(names: &[&str], release: bool, interrupt: &Interrupt) -> Result<Programs> {
    match std::env::var_os(BUILT) {
        Some(folder) if !release => {
            let folder = Path::new(&folder);
            for name in names {
                sources::check_listed(&folder.join(name)).map_err(Error::new)?;
            }
            return Ok(Programs::in_folder(folder));
        }
        _ => {}
    }
    if release {
        // Fewer packages would have other features, and so share little with `cargo build --release`.
        run(cargo(&PROGRAMS)?.arg("--release"), interrupt)?;
        return Ok(Programs::in_folder(&workspace::target()?.join("release")));
    }
    let folder = debug_programs(names);
    interrupt.check()?;
    Ok(Programs::in_folder(&folder?))
}

/// Every debug build selects the whole workspace and a test. Cargo then chooses the same features, and compiles nothing twice.
pub fn debug(targets: &[&str]) -> Result<Command> {
    let mut cargo = workspace::cargo();
    cargo
        .current_dir(workspace::root()?)
        .args(["build", "--locked", "--workspace", "--test", SMALL_TEST])
        .args(targets);
    Ok(cargo)
}

/// Builds these programs as the tests do, and returns their folder.
pub fn debug_programs(names: &[&str]) -> Result<PathBuf> {
    let targets = Vec::from_iter(names.iter().flat_map(|name| ["--bin", name]));
    if !succeeds(&mut debug(&targets)?)? {
        return Err(Error::new("the programs do not build; see above"));
    }
    Ok(workspace::target()?.join("debug"))
}

/// Builds one of the tests' own programs, and returns a command that runs it in the repository's root.
pub fn tool(name: &str) -> Result<Command> {
    let mut command = Command::new(debug_programs(&[name])?.join(name));
    command.current_dir(workspace::root()?);
    Ok(command)
}

/// Builds all that people get, with this profile of Cargo.toml.
pub fn released(architecture: Architecture, profile: &str, interrupt: &Interrupt) -> Result<Paths> {
    let target = workspace::target()?;
    let mut all = cargo(&PROGRAMS)?;
    let mut folder = target.clone();
    if !architecture.is_native() {
        let gnu = architecture.rust_target();
        check_cross_tools(architecture, &gnu)?;
        for_target(&mut all, architecture, &gnu);
        folder.push(gnu);
    }
    run(all.args(["--profile", profile]), interrupt)?;
    Ok(in_folder(&folder.join(profile)))
}

/// Cargo finds the cross compiler for C by itself, but not the linker.
fn for_target<'a>(
    cargo: &'a mut Command,
    architecture: Architecture,
    target: &str,
) -> &'a mut Command {
    let linker = format!(
        "CARGO_TARGET_{}_LINKER",
        target.to_uppercase().replace('-', "_")
    );
    if !architecture.is_native() && std::env::var_os(&linker).is_none() {
        cargo.env(linker, format!("{}-gcc", architecture.triplet()));
    }
    cargo.args(["--target", target])
}

fn check_cross_tools(architecture: Architecture, target: &str) -> Result<()> {
    let triplet = architecture.triplet();
    let compiler = Command::new(format!("{triplet}-gcc"))
        .arg("--version")
        .output();
    if compiler.is_ok() && is_installed(target)? {
        return Ok(());
    }
    Err(Error::new(format!(
        "this machine cannot build for {architecture} yet; run `rustup target add {target}` and `apt install gcc-{} libc6-dev-{architecture}-cross`",
        triplet.replace('_', "-")
    )))
}

fn is_installed(target: &str) -> Result<bool> {
    let output = Command::new("rustc")
        .args(["--print", "target-libdir", "--target", target])
        .output()
        .map_err(|error| Error::system("cannot run rustc", &error))?;
    Ok(Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

pub fn in_folder(folder: &Path) -> Paths {
    PROGRAMS.map(|name| (name, folder.join(name))).into()
}

/// Runs a build; cargo's own messages are shown.
pub fn run(cargo: &mut Command, interrupt: &Interrupt) -> Result<()> {
    let built = succeeds(cargo)?;
    interrupt.check()?;
    if built {
        Ok(())
    } else {
        Err(Error::new("the programs do not build; see above"))
    }
}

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
    Ok(progress::run(cargo)?.status.success())
}

impl Programs {
    fn in_folder(folder: &Path) -> Self {
        Self {
            berthd: folder.join("berthd"),
            berth_cni: folder.join("berth-cni"),
            berthctl: folder.join("berthctl"),
        }
    }
}
