//! Where things are.

use std::path::PathBuf;

use crate::error::{Error, Result};

pub fn root() -> Result<PathBuf> {
    let manifest = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let root = manifest.join("../..");
    root.canonicalize()
        .map_err(|error| Error::system("cannot find the repository", &error))
}

/// Where cargo builds: `CARGO_TARGET_DIR`, else `target`.
pub fn target() -> Result<PathBuf> {
    let root = root()?;
    Ok(match std::env::var_os("CARGO_TARGET_DIR") {
        Some(path) => root.join(path),
        None => root.join("target"),
    })
}

/// What the cargo that runs us told us about ourselves. Handed on, it would look to build scripts as if everything had
/// changed, and half the tree would be built again.
const ABOUT_US: [&str; 5] = [
    "CARGO_PKG_",
    "CARGO_MANIFEST_",
    "CARGO_BIN_",
    "CARGO_CRATE_NAME",
    "CARGO_PRIMARY_PACKAGE",
];

/// The cargo that runs us, else the one of the path.
pub fn cargo() -> std::process::Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = std::process::Command::new(cargo);
    for (name, _) in std::env::vars_os() {
        if ABOUT_US
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            command.env_remove(name);
        }
    }
    // The compiler's allocator is jemalloc, which is faster with huge pages. On other systems it would complain of these options.
    if cfg!(target_os = "linux") && std::env::var_os("MALLOC_CONF").is_none() {
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    command
}
