//! Helpers for listing holdings (the periods in which a pod, claim or reservation held an address),
//! and for explaining an empty result.

use berth_address::parse;
use berth_proto::v1;

use berthctl_common::output::view::holding::with_local_times;
use berthctl_common::session::Session;

/// A paged `ListHoldings` query that is being read from the server.
pub type Pages<'a> = berth_client::Pages<'a, v1::ListHoldingsRequest>;

/// Returns a progress message for a paged query, based on the next-page token in `page`. While the
/// server is reading the history, that token has the form "LAST_REVISION.e.NEXT_REVISION.MORE".
pub fn describe_progress(page: &v1::ListHoldingsResponse) -> String {
    match Vec::from_iter(page.next_page_token.split('.'))[..] {
        [last, "e", next, _] => format!("reading the history, at revision {next} of {last}"),
        _ => "reading the current holders".into(),
    }
}

/// Sorts the records of who held an address by start time, and then by address.
pub fn sort(holdings: &mut [v1::Holding]) {
    holdings.sort_by_cached_key(|holding| {
        let ranges = parse::ranges(&holding.address).ok();
        (
            holding.from_wall_ms,
            ranges,
            holding.until_wall_ms == 0,
            holding.end_revision,
        )
    });
}

/// Converts an address with a prefix length, such as "10.0.3.7/24", to the plain address
/// "10.0.3.7". `berthctl whohas` does the same. Any other text is returned unchanged, and the
/// server validates it.
pub fn plain_address(text: String) -> String {
    // Keep a CIDR that denotes several addresses. This matters for a /31 or /127, whose first
    // address would otherwise be parsed as a single host.
    if parse::ranges(&text).is_ok_and(|ranges| ranges.iter().any(|range| range.size() > 1)) {
        return text;
    }
    parse::address(&text).map_or(text, |address| address.to_string())
}

/// Asks the server for likely mistakes in a query that returned nothing. The hints are optional, so
/// if this call fails, a generic hint is returned instead of an error.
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
