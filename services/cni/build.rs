//! Links the plugin statically, because it is copied onto nodes that have a different C library, or
//! none.
//!
//! Cargo can set `crt-static` only for a whole build, and a separate build would compile every
//! dependency again. So this script gives the linker a folder of linker scripts. Each script has
//! the name of a shared library that Rust links to, and redirects the linker to the static
//! archives.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// Lists each shared library that Rust links to, with the static archives that replace it.
const LIBRARIES: [(&str, &str); 7] = [
    ("c", "-l:libc.a -l:libgcc_eh.a -l:libgcc.a"),
    ("dl", "-l:libdl.a"),
    ("gcc_s", "-l:libgcc_eh.a"),
    ("m", "-l:libm.a"),
    ("pthread", "-l:libpthread.a"),
    ("rt", "-l:librt.a"),
    ("util", "-l:libutil.a"),
];
const RESOLVER: &str = "src/resolver.c";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={RESOLVER}");
    if !variable("TARGET").ends_with("-linux-gnu") {
        return Ok(());
    }
    if !has_static_glibc() {
        println!(
            "cargo::warning=berth-cni will run only on nodes with this machine's glibc or a later one; for other nodes, install the \
             static glibc (the package glibc-static), run `cargo clean`, and build again"
        );
        return Ok(());
    }
    let folder = PathBuf::from(variable("OUT_DIR"));
    for (name, archives) in LIBRARIES {
        let script = folder.join(format!("lib{name}.so"));
        fs::write(script, format!("GROUP({archives})\n"))?;
    }
    let resolver = folder.join("resolver.c");
    fs::copy(RESOLVER, &resolver)?;
    // Rust uses the C compiler as its linker, so the resolver can be passed as a source file.
    for argument in [
        &format!("-L{}", folder.display()),
        "-static-pie",
        "-fPIE",
        &resolver.display().to_string(),
        "-lc",
    ] {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
    Ok(())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Returns true if the static glibc is installed. `cc -print-file-name` prints an absolute path for
/// a file that it finds, and only the bare name otherwise.
fn has_static_glibc() -> bool {
    let linker = env::var("RUSTC_LINKER").unwrap_or_else(|_| "cc".into());
    ["libc.a", "rcrt1.o"].iter().all(|file| {
        Command::new(&linker)
            .arg(format!("-print-file-name={file}"))
            .output()
            .is_ok_and(|found| Path::new(&*String::from_utf8_lossy(&found.stdout)).is_absolute())
    })
}
