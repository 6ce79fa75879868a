//! Displays the state of the last recovery. Also lists the pods that are running with an address
//! that the ledger has not assigned to them.

use berth_proto::v1;
use serde::Serialize;

use super::moment;
use crate::output::Document;
use crate::output::table;

/// The result of `berthctl recover confirm`, after the servers have accepted the confirmation.
#[derive(Debug, Serialize)]
pub struct Confirmed {
    /// The node that was confirmed, or `None` if the confirmation was about unknown nodes.
    pub node: Option<String>,
    #[serde(flatten)]
    pub answer: v1::ConfirmNodeResponse,
}

/// The result of `berthctl recover reinstate`: the state of the recovery that the command has just
/// started.
///
/// `berthctl recover status` exits with a failure while a recovery is still in progress. Here that
/// state is expected, so this wrapper reports success.
#[derive(Debug, Serialize)]
pub struct Reinstated(pub v1::GetRecoveryResponse);

impl Document for Reinstated {
    fn text(&self) -> String {
        "agents accept this cluster again, and are reporting their pods; see `berthctl recover status`".to_owned()
    }
}

/// The result of `berthctl recover take-over`: the recovery's state after the cluster has taken
/// control of its ENIs.
#[derive(Debug, serde::Serialize)]
#[serde(transparent)]
pub struct TakenOver(pub v1::GetRecoveryResponse);

impl Document for TakenOver {
    fn text(&self) -> String {
        "this cluster may change all its ENIs; see `berthctl check --cloud`".to_owned()
    }
}

impl Document for v1::GetRecoveryResponse {
    fn text(&self) -> String {
        let mut text = match &self.recovery {
            None => "this cluster has never been restored or recovered".to_owned(),
            Some(recovery) => in_full(recovery),
        };
        if !self.strays.is_empty() {
            text.push_str(if self.is_success() {
                "\n\nThese pods run with addresses that Berth could not record as theirs, and gives to no other pod. Create \
                         their vSwitch again if the backup lacks it; otherwise re-create them when you can:\n"
            } else {
                "\n\nThese pods keep their addresses, and Berth records them when all nodes have reported:\n"
            });
            let header = &["NODE", "POD", "ADDRESSES", "WHY", "SINCE REVISION"];
            text.push_str(&table::columns(header, self.strays.iter().map(stray)));
        }
        text
    }

    fn left_out(&self) -> Vec<String> {
        let nodes = self.recovery.as_ref().map_or(0, |recovery| {
            let listed = recovery.waiting.len() as u64 + u64::from(recovery.unknown_nodes);
            u64::from(recovery.waiting_count).saturating_sub(listed)
        });
        let strays = u64::from(self.strays_count).saturating_sub(self.strays.len() as u64);
        [
            super::if_any(
                nodes,
                "more nodes have not reported their pods since the recovery; they are shown once the nodes listed here have reported",
            ),
            super::if_any(
                strays,
                "more pods use addresses that are not assigned to them; they are shown once the pods listed here are gone",
            ),
        ]
        .concat()
    }

    fn is_success(&self) -> bool {
        { self.recovery.as_ref() }.is_none_or(|recovery| recovery.closed_revision > 0)
    }
}

fn in_full(recovery: &v1::RecoveryState) -> String {
    let is_in_place = recovery.cluster_id == recovery.former_cluster_id;
    let state = match recovery.closed_revision {
        0 if is_in_place => {
            "open: new pods wait until the nodes have reported and the operator has sent its copy"
                .to_owned()
        }
        0 => format!(
            "open: no new addresses are assigned until the missing node reports or confirmations arrive ({} left)",
            recovery.waiting_count
        ),
        revision => format!("closed at revision {revision}"),
    };
    let began = recovery.began_revision;
    let follows = recovery.follows_revision;
    let mut text = table::fields(&[
        (
            "recovery",
            format!("{}, {}", recovery.number, recovery.kind),
        ),
        ("state", state),
        ("cluster", recovery.cluster_id.clone()),
        ("previous cluster", recovery.former_cluster_id.clone()),
        (
            "revisions",
            format!("the previous cluster ended at {follows}, this one began at {began}"),
        ),
        ("began", moment(recovery.began_wall_ms)),
        ("by", recovery.ordered_by.clone()),
        ("reason", recovery.reason.clone()),
    ]);
    if !recovery.waiting.is_empty() {
        text.push_str("\n\n");
        let header = &[
            "WAITS FOR",
            "IDENTITY",
            "ALLOCATIONS",
            "IF IT HAS NO AGENT, RUN",
        ];
        text.push_str(&table::columns(
            header,
            recovery.waiting.iter().map(waiting),
        ));
    }
    if recovery.waiting.iter().any(|node| node.command.is_empty()) {
        text.push_str(
            "\n\nAgents report by themselves. If a node stays on this list, start berth-agent there, or read its log.\nOnly if the \
             machine is switched off for good, run `berthctl node remove NAME --confirmed-dead`.",
        );
    }
    if recovery.unknown_nodes && !is_in_place {
        text.push_str(
            "\n\nNodes that are missing from the restored data may still run pods. Once all of them have reported or are gone, run:\n  \
             berthctl recover confirm --unknown-nodes",
        );
    }
    if recovery.unknown_nodes && is_in_place {
        text.push_str(
            "\n\nIf the operator cannot return, go on without its copy. Pods can then get the addresses of lost claims:\n  \
             berthctl recover confirm --unknown-nodes",
        );
    }
    text
}

fn waiting(node: &v1::WaitingNode) -> Vec<String> {
    vec![
        node.name.clone(),
        node.identity.clone(),
        node.allocations.to_string(),
        match node.command.as_str() {
            "" => "-".to_owned(),
            command => command.to_owned(),
        },
    ]
}

fn stray(stray: &v1::StraySandbox) -> Vec<String> {
    let pod = stray.pod.clone().unwrap_or_default();
    vec![
        stray.node.clone(),
        format!("{}/{}", pod.namespace, pod.name),
        stray.addresses.join(" "),
        stray.cause.clone(),
        stray.since_revision.to_string(),
    ]
}

impl Document for Confirmed {
    fn text(&self) -> String {
        let whose = match &self.node {
            Some(node) => format!("node {node}"),
            None => "the unknown nodes".to_owned(),
        };
        let rest = match self.answer.waiting {
            0 => "the recovery is no longer waiting for any node, so Berth assigns addresses again"
                .to_owned(),
            left => format!(
                "the recovery still waits for node reports or confirmations ({left} left); see `berthctl recover status`"
            ),
        };
        format!(
            "confirmed {whose} (revision {}); {rest}",
            self.answer.revision
        )
    }
}
