//! Refuses a vSwitch whose CIDR overlaps addresses that a Kubernetes cluster already uses. The
//! ledger cannot check this, because the operator's reports about Kubernetes are not in the raft
//! log.

use super::AdminService;
use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, merge};
use berth_domain::command::{CreateVSwitch, SetVSwitch};
use berth_domain::id::VSwitchId;
use berth_domain::row::VSwitch;
use berth_proto::v1::CreateVSwitchRequest;
use berthd_api::grpc::decode::{Decoded, invalid};
use berthd_diagnostics::overlaps::Surroundings;
use berthd_replica::failure::Failure;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long to wait for the operator's first report. That is enough after an election, and short
/// enough that a failed operator does not block administrators.
const FACTS_WITHIN: Duration = Duration::from_secs(2);
/// How often to check whether the operator's report has arrived.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The address ranges that are already in use in each Kubernetes cluster.
pub(crate) struct InUse(Vec<Surroundings>);

pub(crate) fn names_gateway(request: &CreateVSwitchRequest) -> bool {
    !request.ipv4_gateway.is_empty() || !request.ipv6_gateway.is_empty()
}

impl InUse {
    pub async fn read(service: &AdminService, ledger: &Ledger) -> Self {
        let facts = service.backend.reads.facts();
        let end = Instant::now() + FACTS_WITHIN;
        while facts.is_loading() && Instant::now() < end {
            sleep(POLL_INTERVAL).await;
        }
        Self(
            facts
                .pod_networks()
                .iter()
                .map(|network| Surroundings::new(ledger, network))
                .collect(),
        )
    }

    pub fn check_new(
        &self,
        ledger: &Ledger,
        command: &CreateVSwitch,
        names_gateway: bool,
    ) -> Decoded<()> {
        // Skip the check during a recovery, because Berth's own pods may already be running in this
        // subnet. Also skip it if a vSwitch with this name exists, because the ledger deals with
        // that case.
        if ledger.is_recovering() || ledger.vswitch_named(&command.name).is_some() {
            return Ok(());
        }
        let row = VSwitch {
            id: VSwitchId(u64::MAX),
            name: command.name.clone(),
            zone: command.zone.clone(),
            ipv4: command.ipv4,
            ipv6: command.ipv6,
            excluded: command.exclusions.clone(),
            cooling_ms: command.cooling_ms,
            kind: command.kind,
            cloud: command.cloud.clone(),
            lease: Default::default(),
            overlay_fencing: false,
            notes: None,
            outside: command.outside.clone(),
        };
        self.check(ledger, row, names_gateway)
    }

    /// Refuses the vSwitch `row` if it overlaps addresses that a cluster uses. An overlap is
    /// accepted if the vSwitch already had it before this change.
    fn check(&self, ledger: &Ledger, mut row: VSwitch, names_gateway: bool) -> Decoded<()> {
        let by_rule = row
            .subnets()
            .filter(|_| row.kind == NetworkKind::Routed)
            .flat_map(|subnet| subnet.excluded_by_rule(row.kind));
        let reserved = row
            .reservations()
            .iter()
            .map(|reservation| reservation.range);
        row.excluded = merge(
            by_rule
                .chain(reserved)
                .chain(row.excluded.clone())
                .collect(),
        );
        for cluster in &self.0 {
            let stored = ledger.vswitch(row.id);
            let known = stored.map_or(Vec::new(), |stored| {
                cluster.overlaps(ledger, stored, names_gateway)
            });
            let mut found = cluster.overlaps(ledger, &row, names_gateway).into_iter();
            if let Some(new) =
                found.find(|overlap| known.iter().all(|old| old.with != overlap.with))
            {
                let field = if new.subnet.addr().is_ipv4() {
                    "ipv4_cidr"
                } else {
                    "ipv6_cidr"
                };
                return Err(invalid(field, new.message));
            }
        }
        Ok(())
    }
}

pub(super) async fn check_change(
    service: &AdminService,
    before: &VSwitch,
    command: &SetVSwitch,
) -> Result<(), Failure> {
    let after = VSwitch {
        ipv4: command.ipv4,
        ipv6: command.ipv6,
        excluded: command.exclusions.clone(),
        outside: command.outside.as_ref().unwrap_or(&before.outside).clone(),
        ..before.clone()
    };
    if after
        .subnets()
        .map(|subnet| subnet.cidr)
        .eq(before.subnets().map(|subnet| subnet.cidr))
    {
        return Ok(());
    }
    let ledger = service.backend.reads.read(Ledger::clone).await?;
    Ok(InUse::read(service, &ledger)
        .await
        .check(&ledger, after, false)?)
}
