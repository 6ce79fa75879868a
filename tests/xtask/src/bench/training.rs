//! Profile-guided optimisation of the server: build it with counters, put it under load, and build it again by what it did.
//!
//! No function takes more than a few per cent of an ADD, so only the compiler can make all of them faster.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::berth::Programs;
use super::load::Load;
use super::machine::said;
use super::progress::Progress;
use super::settings::Settings;
use super::{Bench, figures};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::{build, workspace};

/// Returns the optimised server.
pub fn server(plain: &Programs, interrupt: &Interrupt) -> Result<PathBuf> {
    let Some(merger) = merger() else {
        return Err(Error::new(
            "--profile-guided needs llvm-profdata; run `rustup component add llvm-tools`",
        ));
    };
    let folder = workspace::target()?.join("trained");
    let counters = folder.join("counters");
    println!("step 1 of 3: building berthd with counters");
    let counting = Programs {
        berthd: compile(&folder, "generate", &counters, interrupt)?,
        ..plain.clone()
    };
    // Training never counts the same twice. A profile is kept until the code changes, so that cargo has nothing to redo.
    let profile = folder.join(format!("{:016x}.profdata", digest(&counting.berthd)?));
    if !profile.exists() {
        if counters.exists() {
            fs::remove_dir_all(&counters)
                .map_err(|error| Error::system("cannot remove the last counters", &error))?;
        }
        println!("step 2 of 3: putting it under load");
        train(&counting, &folder, interrupt)?;
        merge(&merger, &counters, &profile)?;
    }
    println!("step 3 of 3: building berthd with the profile");
    compile(&folder, "use", &profile, interrupt)
}

/// It must be of the compiler's own LLVM.
fn merger() -> Option<PathBuf> {
    let libraries = said("rustc", &["--print", "target-libdir"]);
    let program = Path::new(&libraries).with_file_name("bin/llvm-profdata");
    if !program.exists() {
        println!("installing rustup's component llvm-tools");
        said("rustup", &["component", "add", "llvm-tools"]);
    }
    program.exists().then_some(program)
}

/// Naming the target keeps the flag away from build scripts and macros, which both builds then share.
fn compile(folder: &Path, stage: &str, path: &Path, interrupt: &Interrupt) -> Result<PathBuf> {
    let host = said("rustc", &["--print", "host-tuple"]);
    let own = std::env::var("RUSTFLAGS").unwrap_or_default();
    let flag = format!("-Cprofile-{stage}={}", path.display());
    let flags: Vec<&str> = own.split_whitespace().chain([flag.as_str()]).collect();
    let mut cargo = workspace::cargo();
    cargo
        .current_dir(workspace::root()?)
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"))
        .env("CARGO_PROFILE_RELEASE_LTO", "thin")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "3")
        .env("CARGO_TARGET_DIR", folder)
        .args(["build", "--locked", "--release", "--target", &host])
        .args(["--package", "berthd", "--bin", "berthd"]);
    build::run(&mut cargo, interrupt)?;
    Ok(folder.join(host).join("release/berthd"))
}

fn digest(program: &Path) -> Result<u64> {
    let bytes = fs::read(program)
        .map_err(|error| Error::system(format!("cannot read {}", program.display()), &error))?;
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    Ok(hasher.finish())
}

fn train(programs: &Programs, folder: &Path, interrupt: &Interrupt) -> Result<()> {
    let settings = &Settings::training();
    let progress = &Progress::of(Duration::from_secs(settings.all_seconds().into()));
    let bench = Bench {
        settings,
        programs,
        etcd: None,
        folder,
        data: folder,
        load: Load::new(programs, settings, folder, progress, interrupt),
        progress,
        interrupt,
    };
    let reports = bench.measure();
    progress.end();
    match figures::faults(&reports?).first() {
        None => Ok(()),
        Some(fault) => Err(Error::new(format!("the training went wrong: {fault}"))),
    }
}

fn merge(merger: &Path, counters: &Path, profile: &Path) -> Result<()> {
    // A merge that is cut short must not count as a profile.
    let draft = profile.with_extension("draft");
    let mut command = Command::new(merger);
    command.args(["merge", "-o"]).arg(&draft).arg(counters);
    if !command.status().is_ok_and(|status| status.success()) {
        return Err(Error::new("the counters make no profile; see above"));
    }
    fs::rename(draft, profile).map_err(|error| Error::system("cannot keep the profile", &error))
}
