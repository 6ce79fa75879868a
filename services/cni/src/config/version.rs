//! The versions of the CNI specification, and what changed between them that matters here.

use serde_json::Value;

use crate::error::{Code, Error};

/// Oldest first.
pub const SUPPORTED: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// Spoken when the input names none that can be read.
pub const NEWEST: &str = "1.1.0";

/// A version that is spoken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpecVersion {
    /// 0.3.0
    V0_3_0,
    /// 0.3.1
    V0_3_1,
    /// 0.4.0: CHECK
    V0_4_0,
    /// 1.0.0: `ips[].version` is gone
    V1_0_0,
    /// 1.1.0: GC and STATUS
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
    /// Of the configuration. One without `cniVersion` is of a version too old to have it (0.1.0).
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

    /// The version with this number, if it is spoken.
    pub fn parse(text: &str) -> Option<Self> {
        ALL.into_iter().find(|known| known.as_str() == text)
    }

    /// "1.0.0"
    pub fn as_str(self) -> &'static str {
        SUPPORTED[self as usize]
    }

    /// Refuses a verb that this version does not have.
    pub fn must_have(self, verb: &str, since: Self) -> Result<(), Error> {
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
