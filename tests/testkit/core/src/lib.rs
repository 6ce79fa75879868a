//! The part of the test kit that links none of Berth's code, so that xtask and the lowest crates can use it.

pub mod berthd;
mod fake_admin;
pub mod measurement;
pub mod polling;
pub mod port;
pub mod process;
pub mod random;

/// `cargo xtask test --long` sets this variable.
pub const LONG_RUN: &str = "BERTH_LONG";

pub fn is_long_run() -> bool {
    std::env::var_os(LONG_RUN).is_some()
}

/// How often a test repeats something: for every change, or in the long run.
pub fn repetitions<T>(short: T, long: T) -> T {
    if is_long_run() { long } else { short }
}
