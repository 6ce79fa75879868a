//! Finds the IP addresses in a log record, and gives each the time of its event.

use super::Mention;
use crate::events::{Part, subslice_range};
use crate::fields::{self, Field};
use berthctl_common::addresses;

/// To remove duplicates, each address in a record is compared with the earlier ones, but only with
/// the first this many. The limit avoids quadratic running time.
const COMPARED_MENTIONS_MAX: usize = 256;

/// Finds the addresses in the `wanted` fields, or in the whole text if `wanted` is empty. Each
/// address gets the time of the part that contains it. `parts` must be sorted by their position in
/// `text`.
pub(super) fn mentions(
    text: &[u8],
    parts: &[Part],
    fields: &[Field],
    wanted: &[String],
) -> Vec<Mention> {
    let mut mentions: Vec<Mention> = Vec::with_capacity(2);
    let mut scan = |value: &[u8], field| {
        let value = subslice_range(text, value);
        let first = parts.partition_point(|part| part.bytes.end <= value.start);
        for part in parts[first..]
            .iter()
            .take_while(|part| part.bytes.start < value.end)
        {
            let bytes = part.bytes.start.max(value.start)..part.bytes.end.min(value.end);
            addresses::scan(&text[bytes], |address| {
                let mention = Mention {
                    address,
                    field,
                    period: part.period,
                    start: part.start,
                    plausible: part.plausible,
                    other_periods: part.other_periods.clone(),
                    event: part.event.clone(),
                };
                if !mentions[..mentions.len().min(COMPARED_MENTIONS_MAX)].contains(&mention) {
                    mentions.push(mention);
                }
            });
        }
    };
    if wanted.is_empty() {
        scan(text, 0);
    }
    for (index, name) in wanted.iter().enumerate() {
        for value in fields::select_all(fields, name)
            .into_iter()
            .filter(|value| !value.is_empty())
        {
            scan(value, index);
        }
    }
    mentions
}
