//! Implements `berthctl flows --watch`, which repeatedly queries the recorded connections for
//! consecutive time periods.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::output::view::flow::Flows;
use berthctl_common::output::{Document, Format, note_left_out};
use berthctl_common::session::Session;

/// The pause between two queries for new connections.
const PAUSE: Duration = Duration::from_secs(2);
/// How long the agents may take to save a connection's record. The queries of `--watch` stay this
/// far behind the present. A query about a more recent time would force the agents to write
/// additional records.
const SAVED_WITHIN: Duration = Duration::from_secs(7);

/// Remembers what `--watch` found in the previous period, so that it does not print the same thing
/// again. It holds that period's connections and its gaps in the recording, without their counts
/// and times.
#[derive(Default)]
struct Shown {
    flows: HashSet<v1::Flow>,
    gaps: HashSet<(String, Vec<String>)>,
}

/// Prints the response `first`, which covers the time up to `first_until_ms`. Then keeps polling
/// for later connections and prints them. Returns when the request's end time is reached or stdout
/// is closed.
pub(super) async fn follow(
    session: &Session,
    mut request: v1::ListFlowsRequest,
    mut first: Flows,
    first_until_ms: u64,
) -> Result<(), Error> {
    let saved_at = Instant::now() + SAVED_WITHIN;
    let last_ms = if request.until_wall_ms == 0 {
        u64::MAX
    } else {
        request.until_wall_ms
    };
    let format = session.format();
    let mut listing = session.listing().clone();
    let mut shown = Shown::default();
    shown.keep_new(&mut first);
    let mut is_read = listing.render(&first, format)?.print()?;
    listing.no_headers |= format == Format::Csv;
    request.from_wall_ms = first_until_ms + 1;
    while is_read && request.from_wall_ms <= last_ms {
        tokio::time::sleep(PAUSE).await;
        // Compute the period's end from the leader's first response plus the elapsed time, because
        // this machine's clock may differ from the leader's.
        request.until_wall_ms = last_ms.min(first_until_ms + saved_at.elapsed().as_millis() as u64);
        if request.until_wall_ms < request.from_wall_ms {
            continue;
        }
        let answer = match session
            .client_with_long_timeout()
            .list_flows(request.clone())
            .await
        {
            Ok(answer) => answer,
            Err(error) => {
                Error::from(error).ignore_if_transient()?;
                continue;
            }
        };
        request.from_wall_ms = answer.until_wall_ms + 1;
        let mut flows = Flows::from(answer);
        shown.keep_new(&mut flows);
        if listing.filter_results(&flows)?.contains(&true) {
            let mut rendered = listing.render(&flows, format)?;
            if format == Format::Yaml {
                rendered.text.insert_str(0, "---\n");
            }
            is_read = rendered.print()?;
        } else {
            note_left_out(&flows.left_out());
        }
    }
    Ok(())
}

impl Shown {
    /// Removes the entries from `answer` that were already shown for the previous period. These are
    /// connections that are still open but have no new attempts, and gaps in the recording that
    /// have not ended yet.
    fn keep_new(&mut self, answer: &mut Flows) {
        let before = std::mem::take(self);
        answer.items.retain(|flow| {
            let key = v1::Flow {
                calls: 0,
                open: 0,
                first_wall_ms: 0,
                last_wall_ms: 0,
                ..flow.clone()
            };
            let is_known = before.flows.contains(&key);
            let is_new = flow.calls > 0 || flow.open > 0 && !is_known;
            self.flows.extend((is_known || is_new).then_some(key));
            is_new
        });
        answer.gaps.retain(|gap| {
            let key = (gap.cause.clone(), gap.nodes.clone());
            self.gaps.insert(key.clone());
            !before.gaps.contains(&key)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a watch shows each new call, but an open connection and a lasting gap only once.
    #[test]
    fn nothing_is_shown_twice() {
        let mut shown = Shown::default();
        let counts = [0, 0, 1].map(|calls| {
            let mut flows = Flows::from(v1::ListFlowsResponse {
                flows: vec![v1::Flow {
                    calls,
                    open: 1,
                    ..Default::default()
                }],
                gaps: vec![v1::FlowGap::default()],
                ..Default::default()
            });
            shown.keep_new(&mut flows);
            [flows.items.len(), flows.gaps.len()]
        });
        assert_eq!(counts, [[1, 1], [0, 0], [1, 0]]);
    }
}
