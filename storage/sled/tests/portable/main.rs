//! The store's tests that need no privileges.

#![allow(clippy::unwrap_used)] // in a test an unwrap is the failure

mod background;
mod damage;
mod descriptors;
mod history;
mod log;

use berth_testkit_core::polling::wait_for;
use std::process::Command;

/// Opens a database behind the store's back. sled's threads keep its lock for a moment after it was dropped.
fn open_sled(config: &sled::Config) -> sled::Result<sled::Db> {
    wait_for("sled's lock", || match config.open() {
        Err(sled::Error::Io(error)) => Err(error),
        opened => Ok(opened),
    })
}

/// A command that runs only the named test of this program.
fn only(test: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]);
    command
}

/// Runs the body of the named test in a child, because it changes something of the whole process.
fn in_own_process(test: &str, body: impl FnOnce()) {
    const IS_CHILD: &str = "BERTH_STORE_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        return body();
    }
    let output = only(test).env(IS_CHILD, "1").output().unwrap();
    let has_run = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
    assert!(output.status.success() && has_run, "{output:?}");
}
