//! The processors that Berth is packaged for.

use std::fmt;

use clap::ValueEnum;

use crate::error::{Error, Result};

/// As Debian and OCI call them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Architecture {
    /// x86-64
    #[value(alias = "x86_64", alias = "x86-64")]
    Amd64,
    /// AArch64
    #[value(alias = "aarch64")]
    Arm64,
}

// === impl Architecture ===

impl Architecture {
    /// The architecture of the machine that runs this.
    pub fn native() -> Result<Self> {
        let name = std::env::consts::ARCH;
        Self::from_str(name, false).map_err(|_| {
            Error::new(format!(
                "there are no packages for {name}; build them on amd64 or arm64"
            ))
        })
    }

    /// By the field `e_machine` of an ELF file's header.
    pub fn of_program(bytes: &[u8]) -> Option<Self> {
        match bytes.strip_prefix(b"\x7fELF")?.get(14..16)? {
            [62, 0] => Some(Self::Amd64),
            [183, 0] => Some(Self::Arm64),
            _ => None,
        }
    }

    pub fn is_native(self) -> bool {
        self.processor() == std::env::consts::ARCH
    }

    pub fn rust_target(self) -> String {
        format!("{}-unknown-linux-gnu", self.processor())
    }

    /// Debian names library folders and cross compilers by it.
    pub fn triplet(self) -> String {
        format!("{}-linux-gnu", self.processor())
    }

    fn processor(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        })
    }
}
