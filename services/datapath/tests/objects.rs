//! Promise: the committed eBPF objects are what their C says, so users need no clang.
//!
//! After a change in `bpf/`: `cargo xtask regenerate`, and commit both.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The object must not depend on the folder that it was built in.
const FLAGS: &str = "-target bpfel -mcpu=v3 -O2 -g -fdebug-compilation-dir=. -Wall -Wextra -Werror";
/// The C of the servers' tests, which has the same format.
const TEST_SOURCES: [&str; 2] = [
    "../../server/tests/process/stuck_disk.c",
    "../../server/tests/process/virtual_time.c",
];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("bpf")
}

fn regenerates() -> bool {
    std::env::var_os("BERTH_REGENERATE").is_some()
}

fn files(extension: &str) -> Vec<String> {
    let entries = fs::read_dir(folder()).expect("the sources are there");
    let names = entries.map(|entry| entry.expect("readable").file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    names.filter(|name| name.ends_with(extension)).collect()
}

fn run(command: &mut Command) {
    let output = command.current_dir(folder()).output();
    let output = output.unwrap_or_else(|error| {
        panic!("{command:?}: {error}; install the packages in tests/cni/apt-packages.txt")
    });
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}

/// Promise: the C is formatted, compiles without a warning, and gives the committed objects.
#[test]
fn the_objects_are_built_from_the_sources() {
    let sources = files(".c");
    assert!(!sources.is_empty());
    let format = if regenerates() {
        &["-i"][..]
    } else {
        &["--dry-run", "-Werror"]
    };
    run(Command::new("clang-format-14")
        .args(format)
        .args(&sources)
        .args(files(".h"))
        .arg("--style=file:.clang-format")
        .args(TEST_SOURCES));
    let scratch = tempfile::tempdir().expect("a folder");
    for source in sources {
        let name = Path::new(&source).with_extension("o");
        let (built, committed) = (scratch.path().join(&name), folder().join(&name));
        run(Command::new("clang-14")
            .args(FLAGS.split(' '))
            .arg(format!(
                "-I/usr/include/{}-linux-gnu",
                std::env::consts::ARCH
            ))
            .args(["-c", &source, "-o"])
            .arg(&built));
        run(Command::new("llvm-strip-14").arg("-g").arg(&built));
        let built = fs::read(built).expect("it was built");
        if regenerates() {
            fs::write(&committed, &built).expect("written");
        }
        let is_current = fs::read(&committed).is_ok_and(|known| known == built);
        assert!(is_current, "{name:?} is outdated; see the top of this file");
    }
}
