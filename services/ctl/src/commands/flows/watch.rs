//! `berthctl flows --watch` asks for one adjacent period after the other.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use berth_proto::v1;

use crate::error::Error;
use crate::output::view::flow::Flows;
use crate::output::{Document, Format, note_left_out};
use crate::session::Session;

const PAUSE: Duration = Duration::from_secs(2);
/// The agents have saved a period this long after its end. An earlier question would make them write more records.
const SAVED_WITHIN: Duration = Duration::from_secs(7);

/// The flows and gaps of the previous period, without their counts and times.
#[derive(Default)]
struct Shown {
    flows: HashSet<v1::Flow>,
    gaps: HashSet<(String, Vec<String>)>,
}

/// Prints the first answer, and then what is new after its end. Returns at the request's end, or when the reader has gone away.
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
        // The periods follow the leader's clock, which this machine's may differ from.
        request.until_wall_ms = last_ms.min(first_until_ms + saved_at.elapsed().as_millis() as u64);
        if request.until_wall_ms < request.from_wall_ms {
            continue;
        }
        let answer = match session.patient_client().list_flows(request.clone()).await {
            Ok(answer) => answer,
            Err(error) => {
                Error::from(error).unless_passing()?;
                continue;
            }
        };
        request.from_wall_ms = answer.until_wall_ms + 1;
        let mut flows = Flows::from(answer);
        shown.keep_new(&mut flows);
        if listing.verdicts(&flows)?.contains(&true) {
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
    /// Drops the connections that merely stay open, and the gaps that merely last.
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
