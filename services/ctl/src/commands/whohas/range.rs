//! `berthctl whohas CIDR`

use berth_address::parse;
use berth_proto::v1;

use super::WhoHas;
use crate::error::Error;
use crate::output::view::List;
use crate::session::Session;

/// An address may have its subnet's prefix length, so "10.0.3.7/24" is no range.
pub(super) fn is_range(text: &str) -> bool {
    parse::address(text).is_err() && (parse::ranges(text).is_ok() || text.contains('-'))
}

/// Fetches all pages.
pub(super) async fn holders(
    session: &Session,
    asked: WhoHas,
) -> Result<List<v1::WhoHasResponse>, Error> {
    let request = v1::ListHoldersRequest {
        range: asked.address,
        at_wall_ms: asked.at.map_or(0, |moment| moment.0),
        stale: asked.freshness.stale,
        page_token: String::new(),
    };
    let mut list = List::default();
    let mut pages = session.client().pages(request);
    // The first page speaks for the whole range.
    let mut left_out = None;
    while let Some(page) = pages.next().await? {
        list.extend(page.holders, page.revision);
        left_out.get_or_insert(page.left_out);
    }
    list.left_out = left_out.unwrap_or_default();
    Ok(list)
}
