//! Checks for the installer whether Berth can safely replace the node's current network plugin.
//! Also reports why the runtime does not use Berth for new pods.

use std::time::{Duration, Instant};

use berth_address::parse;
use berth_conventions::reason::Reason;
use berth_datapath::{FirstPod, Problem};
use berth_proto::v1::{Displacement, Preflight};

use super::{Parts, overlay, peers};
use crate::runner::{Cause, Reconciler};

/// How long the installer may wait for this node's checks to pass before the wait is reported as a
/// problem. Agents that start at the same time need less than this to find each other.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);
/// How long the cluster's first agent waits for a second agent, so that it can test the network
/// between two nodes. The other nodes may still be pulling the image. The wait is limited, because
/// they may never get an agent.
const FIRST_PEER_WITHIN: Duration = Duration::from_secs(120);
/// If the installer has not asked for the node's status for this long, we assume that it has
/// stopped waiting. A waiting installer asks far more often.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15);

/// Records since when and why the installer has been waiting to replace the node's network plugin.
pub struct Wait {
    since: Instant,
    asked_at: Instant,
    reason: String,
}

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let report = Reconciler::new("report why the install waits", |round| {
        let wait = parts.install_wait.borrow();
        let lasting = wait.iter().filter(|wait| {
            wait.asked_at - wait.since >= SETTLES_WITHIN
                && wait.asked_at.elapsed() < FORGOTTEN_AFTER
        });
        round.problems = Vec::from_iter(
            lasting.map(|wait| Problem::new(Reason::InstallBlocked, wait.reason.clone())),
        );
        round.interval = (!round.problems.is_empty()).then_some(FORGOTTEN_AFTER);
        Ok(())
    });
    let not_in_use = Reconciler::new("report why new pods do not reach Berth", |round| {
        let reason =
            Some(parts.network_problem.borrow().clone()).filter(|reason| !reason.is_empty());
        round.problems =
            Vec::from_iter(reason.map(|reason| Problem::new(Reason::NetworkNotInUse, reason)));
        Ok(())
    });
    vec![
        report.on(Cause::Signal, parts.install_wait.subscribe()),
        not_in_use.on(Cause::Signal, parts.network_problem.subscribe()),
    ]
}

/// Returns the reason why Berth should not replace the node's current plugin yet, or `None` if a
/// pod on Berth's network would work. Blocks the thread.
pub fn obstacle(parts: &Parts, plan: &Displacement, checks: &Preflight) -> Option<String> {
    let asked_at = Instant::now();
    let since = parts
        .install_wait
        .borrow()
        .as_ref()
        .map_or(asked_at, |wait| wait.since);
    let outcome = check(parts, plan, checks).and_then(|()| check_awaited(checks, asked_at - since));
    let reason = outcome.err().map(|cause| {
        format!(
            "Berth leaves this node to the plugin of {}: {cause}. If that plugin is gone, delete its file",
            plan.file
        )
    });
    parts
        .install_wait
        .send_replace(reason.clone().map(|reason| Wait {
            since,
            asked_at,
            reason,
        }));
    reason
}

fn check(parts: &Parts, plan: &Displacement, checks: &Preflight) -> Result<(), String> {
    let cluster = parts.cluster;
    let parsed =
        |texts: &[String]| Vec::from_iter(texts.iter().flat_map(|text| parse::network(text)));
    let pod = FirstPod {
        subnets: parsed(&checks.subnets),
        shared: cluster.mirror().state.outside.keys().copied().collect(),
        node_cidrs: parsed(&plan.node_cidrs),
        mtu: Some(plan.mtu).filter(|mtu| *mtu != 0),
        uplink: Some(plan.uplink.clone()).filter(|name| !name.is_empty()),
    };
    let mtu = pod
        .check(parts.host, &cluster.settings, crate::clock::boot_time_ms())
        .map_err(|error| error.to_string())?;
    if let Some(problem) = overlay::problems(cluster).into_iter().next() {
        return Err(problem.message);
    }
    if cluster.is_needed() {
        peers::check_now(cluster, &checks.peers, mtu)?;
    }
    Ok(())
}

fn check_awaited(checks: &Preflight, waited: Duration) -> Result<(), String> {
    let limit = if checks.peers.is_empty() {
        FIRST_PEER_WITHIN
    } else {
        SETTLES_WITHIN
    };
    if checks.awaited_node.is_empty() || waited >= limit {
        return Ok(());
    }
    Err(format!(
        "node {} has no berth-agent yet, so the way to it is untested; start its agent, or wait up to {} s",
        checks.awaited_node,
        limit.as_secs()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a single node waits for nobody, and a node without an agent delays the others only for a time.
    #[test]
    fn a_missing_agent_is_awaited_for_a_time() {
        let mut checks = Preflight::default();
        assert!(check_awaited(&checks, Duration::ZERO).is_ok());
        checks.awaited_node = "worker-3".into();
        assert!(check_awaited(&checks, SETTLES_WITHIN).is_err());
        assert!(check_awaited(&checks, FIRST_PEER_WITHIN).is_ok());
        checks.peers.push("worker-2".into());
        assert!(check_awaited(&checks, Duration::ZERO).is_err());
        assert!(check_awaited(&checks, SETTLES_WITHIN).is_ok());
    }
}
