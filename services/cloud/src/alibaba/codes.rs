//! Maps the cloud's error codes to causes that Berth can act on.
//!
//! The codes have two sources. One is the API reference, including STS and the gateway's "common
//! error codes". The other is the errors that Terway (Alibaba Cloud's own CNI plugin) handles. Some
//! codes have two spellings, and the table has both.
//!
//! For some codes, the reference does not say whether the call took effect. These map to an
//! uncertain cause (see [`Cause::is_certain`]).

mod table;
#[cfg(test)]
mod tests;

use crate::error::Cause;

/// Returns the cause for an error response with this HTTP status and error code. `code` is empty if
/// the response had none.
pub fn cause(status: u16, code: &str) -> Cause {
    look_up_code(code).unwrap_or(match status {
        429 | 503 => Cause::Throttled,
        500.. => Cause::Internal,
        _ => Cause::Other,
    })
}

/// Looks up an error code, first in the table of exact codes and then by prefix.
fn look_up_code(code: &str) -> Option<Cause> {
    let exact = table::CODES.iter().find(|(known, _)| *known == code);
    let family = || {
        let mut families = table::FAMILIES.iter();
        families.find(|(start, _)| code.starts_with(start))
    };
    exact.or_else(family).map(|(_, cause)| *cause)
}
