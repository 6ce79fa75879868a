//! The kinds of changes and the causes of events that the history displays in a special way.

use berth_proto::v1;
use serde::Deserialize;

use crate::output::view::wording;
use crate::variant;

/// The kinds of changed rows that need special display, beyond those of [`v1::RowKind`].
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FurtherKind {
    #[serde(rename = "claim template")]
    ClaimTemplate,
    Tombstone,
    Request,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Cause {
    Import,
    /// Spelled as [`INITIAL_HOLDER_CAUSE`].
    Standing,
}

/// The `cause` of the synthetic events that show who already held an address when the queried
/// period began.
pub(super) const INITIAL_HOLDER_CAUSE: &str = "standing";

pub(super) fn is_initial_holder(event: &v1::EventGroup) -> bool {
    variant(&event.cause) == Some(Cause::Standing)
}

pub(super) fn is_import(event: &v1::EventGroup) -> bool {
    variant(&event.cause) == Some(Cause::Import)
}

pub(super) fn is_bookkeeping(change: &v1::RowChange) -> bool {
    matches!(
        variant(&change.kind),
        Some(FurtherKind::Tombstone | FurtherKind::Request)
    )
}

/// Returns the key of a changed row as users type it.
pub(super) fn shown_key(kind: &str, key: &str) -> String {
    let is_template = variant(kind) == Some(FurtherKind::ClaimTemplate);
    if is_template || v1::RowKind::from(kind) == v1::RowKind::Claim {
        wording::claim_name(key)
    } else {
        key.to_owned()
    }
}
