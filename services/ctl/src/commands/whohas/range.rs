//! Implements `berthctl whohas` for a CIDR or range, which lists all addresses in it that are not
//! free.

use berth_address::parse;
use berth_proto::v1;

use super::WhoHas;
use berthctl_common::error::Error;
use berthctl_common::output::progress::Progress;
use berthctl_common::output::view::List;
use berthctl_common::session::Session;

/// Returns true if `text` denotes a range or a CIDR rather than one address. "10.0.3.7/24" is a
/// single address with its subnet's prefix length.
pub(super) fn is_range(text: &str) -> bool {
    parse::address(text).is_err() && (parse::ranges(text).is_ok() || text.contains('-'))
}

/// Fetches the state of every address in the range that is not free, reading all pages.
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
    // Keep only the first page's notes about omitted data, because those notes already apply to the
    // whole range.
    let mut left_out = None;
    let mut progress = Progress::start();
    while let Some(page) = pages.next().await? {
        list.extend(page.holders, page.revision);
        progress.show(format_args!("found {} addresses so far", list.items.len()));
        left_out.get_or_insert(page.left_out);
    }
    list.left_out = left_out.unwrap_or_default();
    Ok(list)
}
