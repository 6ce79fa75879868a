//! The position at which a paged listing of address holders continues. The page token contains the
//! whole position, so any replica can serve the next page.

use crate::codec::hex;
use berth_domain::id::Revision;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The ledger revision at which the first page was read. All pages show the state as of this
    /// revision.
    pub(super) revision: Revision,
    pub(super) stage: Stage,
}

/// The stages of a listing of who held which address. They are processed in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Listing the addresses held by reservations and by nodes. The value is how many results have
    /// already been returned.
    Timeline(usize),
    /// Listing the pods and claims that still hold their addresses, starting at the address with
    /// this numeric value.
    Current(u128),
    Ended {
        first_revision: u64,
        /// A bitmap with one bit per queried address. Each address is queried for a period of time,
        /// and its bit is set once the scan has reached events after that period.
        passed: Vec<u8>,
    },
}

impl Cursor {
    pub fn token(&self) -> String {
        let revision = self.revision.0;
        match &self.stage {
            Stage::Timeline(count) => format!("{revision}.t.{count}"),
            Stage::Current(number) => format!("{revision}.s.{number}"),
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
            [_, "s", number] => Stage::Current(number.parse().ok()?),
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
