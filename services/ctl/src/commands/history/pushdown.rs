//! Translates `--filter` options into conditions that the server can evaluate, so that it sends
//! fewer non-matching events. The filters are still applied to the response.

use berth_address::parse;
use berth_proto::v1;

use berthctl_common::output::listing::Filter;
use berthctl_common::time;

/// The event fields on which the `ListHistory` call accepts conditions.
const FIELDS: [&str; 9] = [
    "cause",
    "reason",
    "principal",
    "request_id",
    "trace_id",
    "kind",
    "key",
    "before",
    "after",
];
/// The maximum number of conditions that the server accepts in one request.
const CONDITIONS_MAX: usize = 16;
/// The maximum length of a condition that the server accepts.
const CONDITION_BYTES_MAX: usize = 512;

/// Returns true if the user has a filter on one of `columns`, not counting negated filters such as
/// `!=`. The caller then shows internal bookkeeping events, because the user may be searching for
/// them.
pub(super) fn asks_for(filters: &[Filter], columns: &[&str]) -> bool {
    let mut positive = filters
        .iter()
        .filter(|filter| !filter.operator.starts_with('!'));
    positive.any(|filter| columns.iter().any(|column| filter.is_on(column)))
}

/// Adds conditions to `request` so that the server skips events that `filters` would reject. A
/// condition may be looser than its filter, but is never stricter, so no matching event is lost.
pub(super) fn narrow(request: &mut v1::ListHistoryRequest, filters: &[Filter]) {
    let conditions = filters
        .iter()
        .filter_map(condition)
        .filter(|text| text.len() <= CONDITION_BYTES_MAX);
    request.conditions = conditions.take(CONDITIONS_MAX).collect();
    for filter in filters.iter().filter(|candidate| candidate.is_on("time")) {
        let wall_ms = time::parse(&filter.value).map_or(0, |moment| moment.0);
        if filter.operator.starts_with('>') && wall_ms <= time::Moment::now().0 {
            request.from_wall_ms = request.from_wall_ms.max(wall_ms);
        }
    }
}

fn condition(filter: &Filter) -> Option<String> {
    let field = FIELDS.into_iter().find(|field| filter.is_on(field))?;
    let value = &filter.value;
    // berthctl's `=` filter is more than a text comparison. It also matches an address inside a
    // range, and treats "yes" and "true" as equal. The server only compares text, so we cannot pass
    // it such values.
    let is_text =
        parse::ranges(value).is_err() && !["yes", "no", "true", "false"].contains(&value.as_str());
    let operator = match filter.operator {
        "~" | "=~" => "~",
        // Send `=` to the server as a substring match. berthctl's `=` also matches a pod name
        // without its namespace, which an exact match would miss.
        "=" | "==" if is_text => "~",
        "!=" if !value.contains(',') => "!=",
        "!~" => "!~",
        _ => return None,
    };
    Some(format!("{field}{operator}{value}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the server gets every filter that it can decide, and none that would make it drop a match.
    #[test]
    fn the_server_gets_what_it_can_decide() {
        let typed = "Cause=Create-Claim,key=10.0.3.0/29,request-id!=r-1,after!~idle,revision>5";
        let mut request = v1::ListHistoryRequest::default();
        narrow(&mut request, &Filter::all(typed).expect("filters"));
        assert_eq!(
            request.conditions,
            ["cause~create-claim", "request_id!=r-1", "after!~idle"]
        );
    }
}
