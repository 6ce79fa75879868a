//! The servers' wall clock, which a test moves.

use berth_testkit::process::Setup;
use std::fs;
use tempfile::TempDir;

pub struct Clock(TempDir);

impl Clock {
    pub fn ahead(hours: i64) -> Self {
        let clock = Self(tempfile::tempdir().expect("a folder"));
        clock.set(hours);
        clock
    }

    pub fn set(&self, hours: i64) {
        let [new, file] = ["new", "clock"].map(|name| self.0.path().join(name));
        fs::write(&new, format!("{hours:+}h"))
            .and_then(|()| fs::rename(new, file))
            .expect("a small file");
    }

    pub fn setup(&self) -> Setup {
        Setup::default()
            .variable(
                "LD_PRELOAD",
                "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
            )
            .variable(
                "FAKETIME_TIMESTAMP_FILE",
                &self.0.path().join("clock").to_string_lossy(),
            )
            .variable("FAKETIME_NO_CACHE", "1")
            .variable("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    }
}
