//! The part of the test kit that links none of Berth's code, so that xtask and the lowest crates can use it.

// This check is here because xtask depends on this crate, which would fail first on other systems.
#[cfg(not(target_os = "linux"))]
compile_error!(
    r#"Berth needs Linux. To run the demo in a container, use this command in the repository's root:

    docker run --rm -it -v "$PWD:/berth" -w /berth rust cargo xtask demo

For other commands, replace `cargo xtask demo` with `bash`, and type them in that shell."#
);

pub mod berthd;
pub mod download;
mod fake_admin;
pub mod measurement;
pub mod polling;
pub mod port;
pub mod process;
pub mod random;
pub mod socket;
pub mod sources;

/// `cargo xtask test --long` sets this variable.
pub const LONG_RUN: &str = "BERTH_LONG";

pub fn is_long_run() -> bool {
    std::env::var_os(LONG_RUN).is_some()
}

/// How often a test repeats something: for every change, or in the long run.
pub fn repetitions<T>(short: T, long: T) -> T {
    if is_long_run() { long } else { short }
}
