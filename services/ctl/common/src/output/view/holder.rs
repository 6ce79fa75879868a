//! Displays the result of `berthctl whohas` for a single address.

use berth_proto::json::state_name;
use berth_proto::v1;
use serde::Serialize;

use super::allocation::pod_name;
use super::{flow, holding, moment, wording};
use crate::output::Document;
use crate::output::table;
use crate::time::{Moment, zone};

/// The state of one address at one point in time.
#[derive(Debug, Serialize)]
pub struct Holder {
    /// The time that the user asked about, or `None` for the present.
    pub at: Option<String>,
    /// The server's answer about the address's state and holder.
    #[serde(flatten)]
    pub answer: v1::WhoHasResponse,
    /// The gaps in the nodes' connection records. These records tell which pod made a connection
    /// from a node's address, so a gap may hide that pod.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<v1::FlowGap>,
}

// === impl Holder ===

impl Holder {
    /// Wraps the server's `answer` for the time `at`.
    pub fn new(answer: v1::WhoHasResponse, at: Option<Moment>) -> Self {
        let at = at.map(Moment::rfc3339);
        Self {
            at,
            answer,
            gaps: Vec::new(),
        }
    }

    /// Returns true if the address was free or cooling at the time in question.
    pub fn is_unused(&self) -> bool {
        matches!(
            self.answer.state(),
            v1::AddressState::Free | v1::AddressState::Cooling
        )
    }

    fn sentence(&self) -> String {
        let moment = match &self.at {
            Some(at) => format!("at {}", zone::shown(at)),
            None => "now".to_owned(),
        };
        let v1::WhoHasResponse { address, host, .. } = &self.answer;
        if let Some(callers) = &self.answer.callers {
            if v1::is_egress_claim(&self.answer.claim) {
                return flow::egress_callers(address, callers, &moment);
            }
            if self.is_unused() {
                return flow::nearby_callers(address, callers, &moment);
            }
            return flow::callers(address, callers, &moment);
        }
        if let Some(v1::Holding {
            namespace,
            pod,
            node,
            ..
        }) = &self.answer.other_network
        {
            return format!(
                "{address}: pod {namespace}/{pod} on node {node}, from another network plugin ({moment})"
            );
        }
        let state = state_name(self.answer.state);
        match (&self.answer.allocation, state) {
            (Some(allocation), _) => {
                let container = allocation.attachment.clone().unwrap_or_default();
                let pod = match pod_name(allocation) {
                    name if name.is_empty() => format!("container {}", container.container_id),
                    name => format!("pod {name}"),
                };
                format!("{address}: {pod} on node {} ({moment})", allocation.node)
            }
            (None, Some(state)) if !host.is_empty() => {
                format!("{address}: no pod; {state}, used outside Berth by {host} ({moment})")
            }
            (None, Some(state)) if !self.answer.withheld_reason.is_empty() => {
                let reason = &self.answer.withheld_reason;
                format!("{address}: no pod; {state}, withheld because {reason} ({moment})")
            }
            (None, _) if let Some(reservation) = &self.answer.reservation => {
                format!(
                    "{address}: no pod; reserved for {} ({moment})",
                    reservation.owner
                )
            }
            (None, Some(state)) if let Some(last) = &self.answer.last_holding => {
                let holder = holding::short_holder(last);
                let whose = match last.kind() {
                    v1::HoldingKind::Pod => format!("{holder} on node {}", last.node),
                    _ => format!("{} {holder}", last.kind),
                };
                format!("{address}: no pod; {state}, last held by {whose} ({moment})")
            }
            (None, Some(state)) => format!("{address}: no pod; {state} ({moment})"),
            (None, None) if self.at.is_some() => {
                format!("{address}: no pod; no vSwitch contained it then ({moment})")
            }
            (None, None) => format!(
                "{address}: no pod; no vSwitch contains it; see `berthctl vswitch list` ({moment})"
            ),
        }
    }
}

impl Document for Holder {
    fn text(&self) -> String {
        let answer = &self.answer;
        let since_revision = Some(answer.since_revision).filter(|revision| *revision > 0);
        let allocation = answer.allocation.clone().unwrap_or_default();
        let reservation = answer.reservation.clone().unwrap_or_default();
        let last_held = answer.last_holding.as_ref().map(|last| {
            let from = holding::beginning(last);
            let until = moment(last.until_wall_ms);
            format!("from {from} to {until}, ended by {}", last.end_cause)
        });
        let others = Vec::from_iter(answer.possible_holders.iter().map(holding::short_holder));
        let fields = table::fields(&[
            ("or possibly", others.join(", ")),
            ("state", state_name(answer.state).unwrap_or_default()),
            ("since", moment(answer.since_wall_ms)),
            (
                "since revision",
                since_revision.map_or(String::new(), |revision| revision.to_string()),
            ),
            ("last held", last_held.unwrap_or_default()),
            ("vSwitch", answer.vswitch.clone()),
            ("vSwitch description", answer.vswitch_description.clone()),
            ("reserved for", reservation.owner),
            ("comment", reservation.comment),
            ("claim", wording::claim_name(&answer.claim)),
            ("claim description", answer.claim_description.clone()),
            (
                "container",
                allocation.attachment.unwrap_or_default().container_id,
            ),
            ("pod uid", allocation.pod.unwrap_or_default().uid),
        ]);
        if fields.is_empty() {
            self.sentence()
        } else {
            format!("{}\n{fields}", self.sentence())
        }
    }

    fn left_out(&self) -> Vec<String> {
        let clocks = self
            .answer
            .clock_gaps
            .iter()
            .map(|gap| holding::with_local_times(&gap.message));
        clocks.chain(flow::sentences(&self.gaps)).collect()
    }
}
