//! Where a listing goes on. The token has all of it, so any replica can serve the next page.

use crate::codec::hex;
use berth_domain::id::Revision;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The first page's. All pages show the holdings as they were then.
    pub(super) revision: Revision,
    pub(super) stage: Stage,
}

/// In the order in which they come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Reservations and nodes, after so many.
    Timeline(usize),
    /// Pods and claims that still hold, from this address' number on.
    Standing(u128),
    Ended {
        first_revision: u64,
        /// A bit for each listed address whose period the scan has passed.
        passed: Vec<u8>,
    },
}

impl Cursor {
    pub fn token(&self) -> String {
        let revision = self.revision.0;
        match &self.stage {
            Stage::Timeline(count) => format!("{revision}.t.{count}"),
            Stage::Standing(number) => format!("{revision}.s.{number}"),
            Stage::Ended {
                first_revision,
                passed,
            } => {
                format!("{revision}.e.{first_revision}.{}", hex(passed))
            }
        }
    }

    pub fn parse(token: &str) -> Option<Self> {
        let parts: Vec<&str> = token.splitn(4, '.').collect();
        let stage = match parts[..] {
            [_, "t", count] => Stage::Timeline(count.parse().ok()?),
            [_, "s", number] => Stage::Standing(number.parse().ok()?),
            [_, "e", first, digits] => Stage::Ended {
                first_revision: first.parse().ok()?,
                passed: (0..digits.len())
                    .step_by(2)
                    .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
                    .collect::<Option<_>>()?,
            },
            _ => return None,
        };
        let revision = Revision(parts[0].parse().ok()?);
        Some(Self { revision, stage })
    }
}
