//! Reads holdings page by page, and asks why there are none.

use berth_address::parse;
use berth_client::Error as CallError;
use berth_proto::v1;
use tonic::Code;

use crate::error::Error;
use crate::output::view::holding::with_local_times;
use crate::session::Session;

/// A listing of holdings that is being read.
pub type Pages<'a> = berth_client::Pages<'a, v1::ListHoldingsRequest>;

/// Oldest first, then by address.
pub fn sort(holdings: &mut [v1::Holding]) {
    holdings.sort_by_cached_key(|one| {
        let ranges = parse::ranges(&one.address).ok();
        (
            one.from_wall_ms,
            ranges,
            one.until_wall_ms == 0,
            one.end_revision,
        )
    });
}

/// "10.0.3.7/24" is one address, as in `whohas`. Any other text is the server's to judge.
pub fn plain_address(text: String) -> String {
    // The first address of a /31 or /127 is a host's too, but the text names both.
    if parse::ranges(&text).is_ok_and(|ranges| ranges.iter().any(|range| range.size() > 1)) {
        return text;
    }
    parse::address(&text).map_or(text, |address| address.to_string())
}

/// Whether the server's release is older than the call.
pub fn is_unknown_call(error: &Error) -> bool {
    matches!(
        error,
        Error::Call(CallError::Protocol {
            code: Code::Unimplemented,
            ..
        })
    )
}

/// The mistakes that the server finds in a question. The empty answer is true without them, so a failure is only a hint too.
pub async fn hints(session: &Session, asked: v1::ListHintsRequest) -> Vec<String> {
    match session.client().list_hints(asked).await {
        Ok(answer) => answer.hints.iter().map(|hint| with_local_times(hint)).collect(),
        Err(_) => vec!["the server could not check the names in this question; check their spelling and letter case".into()],
    }
}

#[cfg(test)]
mod tests {
    use super::plain_address;

    /// Promise: a network of two addresses stays a network. An address with host bits is one address (control).
    #[test]
    fn a_pair_is_a_network() {
        assert_eq!(plain_address("10.0.3.6/31".into()), "10.0.3.6/31");
        assert_eq!(plain_address("10.0.3.7/31".into()), "10.0.3.7");
    }
}
