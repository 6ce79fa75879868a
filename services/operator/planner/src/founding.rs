//! Chooses the server that creates a new raft cluster. If an earlier installation has left its
//! ledger (Berth's database) behind, no server is chosen yet. An administrator must first decide
//! what happens to that ledger.

use berth_disks::State;

use crate::data::Inventory;
use crate::decision::{Decision, Step};
use crate::facts::{Facts, Server};
use crate::finding::{Finding, Fix};
use crate::goal::{Goal, pursue, start_any_server};
use crate::record::Record;
use crate::volumes::discard;
use crate::votes::GRACE;
use crate::{obstacles, recording};

pub fn plan(facts: &Facts, inventory: &Inventory) -> Decision {
    let chosen = facts.record.bootstrap_claim.as_ref();
    let is_founder = |server: &&Server| chosen.is_some() && server.claim_uid() == chosen;
    // Once a server has been chosen to create the cluster, keep that choice. The server might have
    // created the cluster already.
    let founder = facts.servers.iter().find(is_founder);
    let mut others = facts.servers.iter().filter(|server| !is_founder(server));
    let goal = if others.any(|server| server.has_state(State::Running)) {
        // A server is already running, so the cluster exists. Only the ConfigMap that records this
        // is missing.
        Goal::waiting(Finding::new("the servers are looking for their data", []))
            .with(Some(Step::Begin))
    } else if let Some(founder) = founder {
        wait_for(facts, founder)
    } else if let Some(mut finding) = inventory.other_ledger_finding() {
        finding.fixes =
            obstacles::before_a_command(facts, inventory.data.iter().map(|data| data.node));
        let later = start_any_server(facts, false).finding.fixes;
        let fixes = finding
            .fixes
            .into_iter()
            .chain(later)
            .chain([Fix::ContinueOtherLedger]);
        Goal::waiting(Finding::new(finding.cause, fixes))
    } else if let Some(first) = facts.servers.iter().find(|own| own.has_state(State::Empty)) {
        // Choose a server that has reported an empty disk, because the report proves that the
        // server is running. A pod that is only scheduled might never start.
        let record = Record {
            voters: [first.name.clone()].into(),
            bootstrap_claim: first.claim_uid().cloned(),
            ..Record::default()
        };
        wait_for(facts, first).with(Some(recording::store(facts, record)))
    } else {
        start_any_server(facts, true)
    };
    pursue(facts, goal)
}

fn wait_for(facts: &Facts, founder: &Server) -> Goal<'static> {
    let is_lost = founder.node().is_some() && facts.node_of(founder).is_none();
    let reason = "it could not create the cluster, so another server does";
    let is_useless =
        is_lost || founder.has_state(State::Unreadable) && facts.settings.makes_volumes;
    let step = discard(founder, reason).filter(|_| is_useless && founder.node_age > GRACE);
    let cause = format!(
        "{}, and is to create the cluster",
        obstacles::describe(founder)
    );
    Goal::waiting(Finding::new(
        cause,
        obstacles::fixes_for_server(facts, founder, founder.node()),
    ))
    .with(step)
}
