//! The rules of cluster versions below 12, which only replay old logs.
//!
//! No cluster serves below version 12, so a reader of today's ledger can skip this module. Read
//! every `legacy::` question elsewhere as false, and every `legacy::check_` call as passing.
//!
//! A server decides each command in its log again when it starts. An old entry must then give the
//! same rows and the same hash as it did the first time, so none of these rules may change.

/// Declares old rules. `name before V5;` defines a function that returns true if the ledger's
/// cluster version is below 5.
macro_rules! old_rules {
    ($($(#[$doc:meta])+ $name:ident before $version:ident;)+) => {
        $(
            $(#[$doc])+
            pub(crate) fn $name(ledger: &crate::Ledger) -> bool {
                ledger.version() < crate::version::$version
            }
        )+
    };
}

mod binds;
mod claims;
mod enis;
mod recovery;
mod storage;
#[cfg(test)]
mod tests;
mod vswitches;

pub(crate) use binds::*;
pub(crate) use claims::*;
pub(crate) use enis::*;
pub(crate) use recovery::*;
pub(crate) use storage::*;
pub(crate) use vswitches::*;
