//! How fields are written as JSON that are not printed as the wire has them.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Serialize, Serializer};
use serde_json::{Map, Number, Value};

use crate::v1;

/// RFC 3339 with milliseconds, UTC: `2026-01-31T14:02:11.000Z`.
pub fn rfc3339(wall_ms: u64) -> String {
    // A year after 9999 cannot be written; the largest that can stands for it.
    const LAST_MS: u64 = 253_402_300_799_999;
    let time = UNIX_EPOCH + Duration::from_millis(wall_ms.min(LAST_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

/// "bound"; None: it is not said.
pub fn state_name(state: i32) -> Option<String> {
    let state = v1::AddressState::try_from(state).ok()?;
    let name = state.as_str_name().trim_start_matches("ADDRESS_STATE_");
    (state != v1::AddressState::Unspecified).then(|| name.to_lowercase())
}

/// "ipv4" or "ipv6"
pub fn family_name(family: i32) -> &'static str {
    match v1::AddressFamily::try_from(family) {
        Ok(v1::AddressFamily::Ipv6) => "ipv6",
        _ => "ipv4",
    }
}

macro_rules! written {
    ($($(#[$doc:meta])* $name:ident($field:ident: $type:ty) { $($body:tt)* })*) => { $(
        $(#[$doc])*
        pub(crate) fn $name<S: Serializer>($field: &$type, to: S) -> Result<S::Ok, S::Error> {
            Serialize::serialize(&{ $($body)* }, to)
        }
    )* };
}

written! {
    /// 0 = there is none.
    time(wall_ms: u64) { (*wall_ms != 0).then(|| rfc3339(*wall_ms)) }
    /// There always is one.
    time_always(wall_ms: u64) { rfc3339(*wall_ms) }
    state(state: i32) { state_name(*state) }
    family(family: i32) { family_name(*family) }
    /// "shop/db-0"
    pod_name(pod: Option<v1::PodIdentity>) {
        let pod = pod.clone().unwrap_or_default();
        format!("{}/{}", pod.namespace, pod.name)
    }
    /// "10.0.3.7 (02:00:00:00:00:07)"
    strangers(all: Vec<v1::Stranger>) {
        let item = |stranger: &v1::Stranger| format!("{} ({})", stranger.address, stranger.host);
        all.iter().map(item).collect::<Vec<_>>()
    }
    obstacles(all: Vec<v1::Obstacle>) { Obstacles { may_join: all.is_empty(), obstacles: all } }
    closed(revision: u64) {
        let closed_revision = Some(*revision).filter(|revision| *revision > 0);
        Closed { open: closed_revision.is_none(), closed_revision }
    }
    counts(all: Vec<v1::StateCounts>) { all.iter().map(Counts::new).collect::<Vec<_>>() }
}

/// Empty or zero means that there is none.
pub(crate) fn null_if_empty<T, S>(value: &T, to: S) -> Result<S::Ok, S::Error>
where
    T: Default + PartialEq + Serialize,
    S: Serializer,
{
    let value = Some(value).filter(|value| **value != T::default());
    value.serialize(to)
}

/// A part that is absent has its fields all the same.
pub(crate) fn never_null<T, S>(part: &Option<T>, to: S) -> Result<S::Ok, S::Error>
where
    T: Clone + Default + Serialize,
    S: Serializer,
{
    part.clone().unwrap_or_default().serialize(to)
}

#[derive(Serialize)]
struct Obstacles<'a> {
    may_join: bool,
    obstacles: &'a [v1::Obstacle],
}

#[derive(Serialize)]
struct Closed {
    open: bool,
    closed_revision: Option<u64>,
}

#[derive(Serialize)]
struct Counts<'a> {
    #[serde(flatten)]
    counts: &'a v1::StateCounts,
    /// The same as numbers, for comparisons: an IPv6 subnet has more addresses than whole numbers have room for, so these are rounded.
    numbers: Map<String, Value>,
}

// === impl Counts ===

impl<'a> Counts<'a> {
    fn new(counts: &'a v1::StateCounts) -> Self {
        let fields = serde_json::to_value(counts).ok();
        let fields = fields.and_then(|value| value.as_object().cloned());
        let number = |(name, count): (String, Value)| {
            let count: Number = count.as_str()?.parse().ok()?;
            Some((name, count.into()))
        };
        let numbers = fields.into_iter().flatten().filter_map(number).collect();
        Self { counts, numbers }
    }
}
