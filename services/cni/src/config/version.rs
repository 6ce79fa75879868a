//! The supported versions of the CNI specification, and the differences between them that affect
//! this plugin.

use serde_json::Value;

use crate::error::{Code, Error};

/// The supported CNI spec versions, oldest first.
pub const SUPPORTED: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// The version used in the output if the input has no readable `cniVersion`.
pub const NEWEST: &str = "1.1.0";

/// A supported version of the CNI specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpecVersion {
    /// Version 0.3.0, the oldest supported one.
    V0_3_0,
    V0_3_1,
    /// Version 0.4.0, which added CHECK.
    V0_4_0,
    /// Version 1.0.0, which removed `ips[].version` from results.
    V1_0_0,
    /// Version 1.1.0, which added GC and STATUS.
    V1_1_0,
}

const ALL: [SpecVersion; 5] = [
    SpecVersion::V0_3_0,
    SpecVersion::V0_3_1,
    SpecVersion::V0_4_0,
    SpecVersion::V1_0_0,
    SpecVersion::V1_1_0,
];

// === impl SpecVersion ===

impl SpecVersion {
    /// Reads the configuration's `cniVersion`, and fails if it is unsupported. A missing key means
    /// version 0.1.0, which is unsupported.
    pub fn read(input: &Value) -> Result<Self, Error> {
        let stated = match input.get("cniVersion") {
            None => "0.1.0",
            Some(Value::String(text)) => text,
            Some(other) => {
                let message =
                    format!("cniVersion is {other}; it must be a string such as {NEWEST:?}");
                return Err(Error::config(message));
            }
        };
        Self::parse(stated).ok_or_else(|| {
            let message = format!(
                "cniVersion is {stated:?}; berth-cni supports only {}",
                SUPPORTED.join(", ")
            );
            Error::new(Code::IncompatibleVersion, message)
        })
    }

    /// Parses a version number. Returns `None` if the version is not supported.
    pub fn parse(text: &str) -> Option<Self> {
        ALL.into_iter().find(|known| known.as_str() == text)
    }

    /// Returns the version number, such as "1.0.0".
    pub fn as_str(self) -> &'static str {
        SUPPORTED[self as usize]
    }

    /// Fails if this version is older than `since`, the version that introduced the command `verb`.
    pub fn require(self, verb: &str, since: Self) -> Result<(), Error> {
        if self >= since {
            return Ok(());
        }
        let message = format!(
            "cniVersion is {:?}, but {verb} requires {:?} or later",
            self.as_str(),
            since.as_str()
        );
        Err(Error::new(Code::IncompatibleVersion, message))
    }
}
