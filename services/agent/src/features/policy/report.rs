//! Reports to the servers which policy update is installed, which connections were denied, and
//! which pods' policies cannot be enforced.

use super::Policy;
use crate::session::Session;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_datapath::{CountedFlow, Denials, PolicyMode};
use berth_proto::v1::{Denial, NetworkPolicyMode, PolicyReport};
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

/// How often to read the denied connections from the kernel, which keeps each one for only ten
/// seconds.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// How often to report even if nothing has changed. network_policy.proto guarantees a report at
/// least every 30 s.
const REPORT_EVERY: Duration = Duration::from_secs(20);
/// The maximum length of each list in a report: the denied connections, and the pods whose policies
/// are not enforced.
const LISTED_MAX: usize = 200;

/// Reads the denied connections and reports them to the servers, forever. Each reading is also
/// passed to the callback `count`. If a report cannot be delivered, its denials are not sent again.
pub async fn run(
    policy: &'static Policy,
    session: &Session,
    count: impl Fn(&Denials),
    mode: PolicyMode,
) {
    let client = session.client.within(READ_INTERVAL);
    let mut last_sent = None;
    let mut sent_at = Instant::now();
    let mut wanted = policy.are_denials_wanted.subscribe();
    loop {
        let is_wanted = timeout(READ_INTERVAL, wanted.wait_for(|is| *is))
            .await
            .is_ok();
        let report = collect_report(policy, session, &count, mode).await;
        if is_wanted {
            policy.are_denials_wanted.send_replace(false);
        }
        let status = Some((
            report.unenforced.clone(),
            report.error.clone(),
            report.applied_serial,
        ));
        if report.denials.is_empty() && status == last_sent && sent_at.elapsed() < REPORT_EVERY {
            continue;
        }
        match client.report_policies(report).await {
            Ok(_) => (last_sent, sent_at) = (status, Instant::now()),
            Err(reason) => debug!(%reason, "cannot send the NetworkPolicy report to the servers"),
        }
    }
}

/// Makes [`run`] read the denied connections now, and waits for it. The wait is limited to a few
/// seconds, in case the read hangs.
pub async fn count_denials(policy: &Policy) {
    if policy.mode.is_some() {
        policy.are_denials_wanted.send_replace(true);
        let mut wanted = policy.are_denials_wanted.subscribe();
        drop(timeout(2 * READ_INTERVAL, wanted.wait_for(|is| !is)).await);
    }
}

async fn collect_report(
    policy: &'static Policy,
    session: &Session,
    count: impl Fn(&Denials),
    mode: PolicyMode,
) -> PolicyReport {
    let read = policy.links.with(move |node| {
        super::update_bound_pods(policy, node);
        Ok((node.take_denials()?, node.unenforced_pods()))
    });
    let (denials, mut unenforced) = read.await.unwrap_or_else(|reason| {
        warn!(%reason, "cannot read the connections that NetworkPolicies denied; `berthctl denials` may be incomplete, but enforcement \
            is not affected by this. The agent retries by itself");
        (Denials::default(), Vec::new())
    });
    count(&denials);
    let mut denials = to_wire_denials(&denials);
    denials.sort_by_key(|denial| std::cmp::Reverse(denial.packets));
    denials.truncate(LISTED_MAX);
    unenforced.truncate(LISTED_MAX);
    let mode = match mode {
        PolicyMode::Enforce => NetworkPolicyMode::Enforce,
        PolicyMode::Audit => NetworkPolicyMode::Audit,
    };
    PolicyReport {
        node: session.identity.node.clone(),
        mode: mode.into(),
        denials,
        unenforced,
        applied_serial: policy.applied_serial.load(Ordering::Relaxed),
        error: policy.error().unwrap_or_default(),
    }
}

fn to_wire_denials(denials: &Denials) -> Vec<Denial> {
    let denial = |flow: &CountedFlow, egress| Denial {
        source: flow.source.to_string(),
        destination: flow.destination.to_string(),
        protocol: flow.protocol_name(),
        port: flow.port.into(),
        egress,
        packets: flow.packets,
        audited: denials.is_audited,
        ..Denial::default()
    };
    let ingress = denials.ingress.flows.iter().map(|flow| denial(flow, false));
    let egress = denials.egress.flows.iter().map(|flow| denial(flow, true));
    ingress.chain(egress).collect()
}
