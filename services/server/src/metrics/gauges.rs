//! The gauges that are read from this replica at each scrape. They show address counts by state,
//! raft's progress, and the results of those consistency checks that are cheap to run.

use super::Health;
use berth_conventions::kind::Kind;
use berth_conventions::reason::{Reason, Severity};
use berth_domain::Ledger;
use berth_domain::ledger::{FamilyCounts, Sizes};
use berth_domain::row::Node;
use berth_raft::status::Status;
use berth_telemetry::{Gauge, GaugeFamily, Registry, Unit};
use berthd_api::peer::Links;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// The gauges for the state of the ledger and of raft. There is one set per process, which clones
/// share.
#[derive(Clone)]
pub struct Gauges {
    addresses: GaugeFamily,
    sizes: GaugeFamily,
    rows: GaugeFamily,
    violations: GaugeFamily,
    raft: GaugeFamily,
    matched: GaugeFamily,
    snapshot: Gauge,
    sync: Gauge,
    leader: Gauge,
    ready: Gauge,
    claims_lost: Gauge,
    silent: Gauge,
    network_problems: Gauge,
    revision: Gauge,
    history: Gauge,
    dropped: Gauge,
    stale: Gauge,
    links: Links,
    health: Health,
}

/// The values for the gauges, all read from the same frozen copy of the ledger.
struct LedgerReadings {
    vswitches: Vec<(String, &'static str, FamilyCounts)>,
    rows: Sizes,
    /// The number of allocations on nodes whose agent's session has expired.
    silent: usize,
    with_network_problems: usize,
    revision: u64,
    status: Status,
}

// === impl Gauges ===

impl Gauges {
    pub fn register(registry: &Registry, links: Links, health: Health) -> Self {
        let plain = |name, help| registry.gauge(name, Unit::None, help);
        let family = |name, help, labels| registry.gauge_family(name, Unit::None, help, labels);
        let build = registry.gauge_family(
            "build",
            Unit::None,
            "Always 1; the label is the version of berthd",
            &["version"],
        );
        build.with(&[env!("CARGO_PKG_VERSION")]).set(1.0);
        Self {
            addresses: family(
                "addresses",
                "Number of addresses in a vSwitch by state; the states add up to its size",
                &["vswitch", "family", "state"],
            ),
            sizes: family(
                "vswitch_size",
                "Total number of addresses in a vSwitch",
                &["vswitch", "family"],
            ),
            rows: family("ledger_rows", "Number of records in the ledger by kind", &["kind"]),
            violations: family(
                "invariant_violations",
                "Number of vSwitches that fail a consistency check, by the check's id; any value above 0 is a bug",
                &["id"],
            ),
            raft: family("raft", "Raft state of this server, such as its term and log indexes; the label names the value", &["number"]),
            matched: family(
                "raft_member_matched_index",
                "On the leader: index of the last raft log entry that each member has stored",
                &["member"],
            ),
            snapshot: registry.gauge(
                "raft_snapshot",
                Unit::Seconds,
                "Time taken to write this server's latest raft snapshot; 0 if it has taken none since it started",
            ),
            sync: registry.gauge(
                "raft_sync",
                Unit::Seconds,
                "Moving average of the time to write and sync the raft log to disk",
            ),
            leader: plain("raft_is_leader", "1 if this server is the leader, otherwise 0"),
            ready: plain("raft_is_ready", "1 if this server is the leader and is ready to serve requests, otherwise 0"),
            claims_lost: plain(
                "claims_lost",
                "Number of claims whose static address was taken by something else in the cloud; if above 0, run `berthctl check --cloud`",
            ),
            silent: plain(
                "allocations_on_silent_nodes",
                "Number of pod allocations on nodes whose agent's session has expired; they are kept until the pod or node is known to be gone",
            ),
            network_problems: plain(
                "nodes_with_network_problems",
                "On the leader: number of nodes whose agents report pod network problems; `berthctl check` lists them",
            ),
            revision: plain("revision", "Latest ledger revision that this server has applied"),
            history: plain(
                "history_through_revision",
                "Latest revision that this server has written to its history on disk",
            ),
            dropped: plain(
                "peer_messages_dropped",
                "Raft messages dropped since the server started, because another server was not connected or its send queue was full",
            ),
            stale: plain(
                "scrape_is_stale",
                "1 if the server was too busy to refresh its ledger and raft metrics for this scrape, otherwise 0",
            ),
            links,
            health,
        }
    }

    /// Updates all gauges from this replica's local state, whether or not it is the leader.
    pub async fn refresh(&self, backend: &Backend) -> Result<(), Failure> {
        let (health, state) =
            tokio::join!(self.health.refresh(backend), self.refresh_state(backend));
        health.and(state)
    }

    async fn refresh_state(&self, backend: &Backend) -> Result<(), Failure> {
        let asked = backend.clone();
        let seen = backend
            .reads
            .read_frozen(move |ledger, status| take_readings(ledger, status, &asked))
            .await?;
        self.show_addresses(&seen);
        self.show_raft(&seen.status);
        let Sizes {
            nodes,
            allocations,
            claims,
            claims_lost,
            tombstones,
            requests,
            members,
            vswitches,
            ..
        } = seen.rows;
        for (kind, count) in [
            ("node", nodes),
            ("allocation", allocations),
            ("claim", claims),
            ("tombstone", tombstones),
            ("request", requests),
            ("member", members),
            ("vswitch", vswitches),
        ] {
            self.rows.with(&[kind]).set(count as f64);
        }
        self.claims_lost.set(claims_lost as f64);
        self.silent.set(seen.silent as f64);
        self.network_problems.set(seen.with_network_problems as f64);
        self.revision.set(seen.revision as f64);
        self.history.set(backend.reads.history().through().0 as f64);
        self.dropped.set(self.links.dropped() as f64);
        Ok(())
    }

    /// Sets the gauge that shows whether the other gauges could not be updated for this scrape.
    pub fn set_stale(&self, stale: bool) {
        self.stale.set(f64::from(u8::from(stale)));
    }

    fn show_addresses(&self, seen: &LedgerReadings) {
        // Clear the old series first, so that a deleted vSwitch disappears from the metrics.
        self.addresses.clear();
        self.sizes.clear();
        let mut broken = 0;
        for (vswitch, family, counts) in &seen.vswitches {
            self.sizes.with(&[vswitch, family]).set(counts.size as f64);
            for (state, count) in counts.states() {
                self.addresses
                    .with(&[vswitch, family, state])
                    .set(count as f64);
            }
            broken += u32::from(!counts.sums_to_size());
        }
        self.violations.with(&["A9"]).set(f64::from(broken));
    }

    fn show_raft(&self, status: &Status) {
        for (number, value) in [
            ("term", status.role.term),
            ("commit_index", status.commit),
            ("applied_index", status.applied),
            ("first_index", status.first_index),
            ("last_index", status.last_index),
            ("persisted_index", status.persisted_index),
            (
                "snapshot_index",
                status
                    .snapshot
                    .as_ref()
                    .map_or(0, |snapshot| snapshot.index),
            ),
            ("is_taking_snapshot", status.is_taking_snapshot.into()),
            ("proposals_dropped", status.proposals_dropped),
            ("messages_refused", status.messages_refused),
        ] {
            self.raft.with(&[number]).set(value as f64);
        }
        self.matched.clear();
        for member in &status.members {
            self.matched
                .with(&[&member.member.to_string()])
                .set(member.matched as f64);
        }
        self.snapshot.set(status.snapshot_micros as f64 / 1e6);
        self.sync.set(status.sync_micros as f64 / 1e6);
        self.leader.set(f64::from(u8::from(status.role.leads())));
        self.ready.set(f64::from(u8::from(
            status.role.leads() && status.role.ready,
        )));
    }
}

fn take_readings(ledger: &Ledger, status: &Status, backend: &Backend) -> LedgerReadings {
    let mut vswitches = Vec::new();
    for vswitch in ledger.vswitches() {
        let counts = ledger.counts(vswitch.id);
        for (family, counts) in counts.iter().flat_map(|counts| counts.families()) {
            let family = match family {
                berth_domain::address::Family::V4 => "ipv4",
                berth_domain::address::Family::V6 => "ipv6",
            };
            vswitches.push((vswitch.name.to_string(), family, *counts));
        }
    }
    let is_silent = |node: &&Arc<Node>| {
        let session = ledger.last_session(node.id);
        session.is_some_and(|session| session.expired.is_some())
    };
    let silent = ledger.nodes().filter(is_silent);
    let has_problems = |node: &&Arc<Node>| {
        let problems = backend.sessions.network_problems(ledger, node.id);
        problems
            .iter()
            .any(|problem| Reason::named(&problem.reason).severity(&Kind::Node) == Severity::Error)
    };
    LedgerReadings {
        vswitches,
        with_network_problems: ledger.nodes().filter(has_problems).count(),
        silent: silent
            .map(|node| ledger.node_allocations(node.id).count())
            .sum(),
        rows: ledger.sizes(),
        revision: ledger.revision().0,
        status: status.clone(),
    }
}
