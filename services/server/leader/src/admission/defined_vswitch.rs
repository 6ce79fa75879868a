//! Creates a vSwitch for the subnet in a network's CNI configuration (the `Definition`). Also
//! enlarges the vSwitch when the configured subnet grows.

use super::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family, NetworkKind, Subnet, merge};
use berth_domain::command::{Command, CreateVSwitch, Note, NoteVSwitch, SetVSwitch};
use berth_domain::id::{NetworkName, Reason, TagKey, TagValue, VSwitchName, Zone};
use berth_domain::outcome::{Answer, Refusal};
use berth_domain::row::{MANAGED_TAG, Provenance, Reservation, Tag, VSwitch};
use berthd_replica::definition::{DefinedSubnet, Definition, FIELD};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Allocated, proposal};
use std::net::IpAddr;
use std::sync::Arc;

/// No vSwitch is created automatically once this many exist, so that a client cannot create
/// unlimited vSwitches by inventing network names.
const VSWITCHES_MAX: usize = 4_096;
/// The cooling period of an automatically created vSwitch: the time before a released address is
/// reused. It equals the default of `berthctl vswitch create`.
const COOLING_MS: u64 = 30_000;

impl AdmissionGate {
    /// Creates or enlarges the vSwitch for the subnet in the network's CNI configuration, if
    /// necessary.
    pub(super) async fn provide_vswitch(
        &self,
        request: &Allocate,
        definition: &Arc<Definition>,
    ) -> Result<(), Failure> {
        let network = request.key.network.clone();
        let wanted = Arc::clone(definition);
        let command = self
            .reads
            .read(move |ledger| match wanted.vswitch(ledger.vswitches()) {
                Some(row) => Ok(resize_command(row, &wanted).map(Command::SetVSwitch)),
                None => new_vswitch(ledger, &network, &wanted)
                    .map(|new| new.map(Command::CreateVSwitch)),
            });
        let Some(command) = command.await?? else {
            return Ok(());
        };
        self.auditor.wait_for_other_nodes(request).await;
        let (verb, tag) = match &command {
            Command::CreateVSwitch(create) => ("created", managed_tag_command(&create.name)),
            _ => ("resized", None),
        };
        match (self.propose_for(request, verb, command).await?.result, tag) {
            (Ok(_), Some(tag)) => self.propose_for(request, verb, tag).await.map(drop),
            (Ok(_), None) => Ok(()),
            // A concurrent ADD has already created the vSwitch.
            (Err(Refusal::AlreadyExists { .. } | Refusal::Overlap { .. }), Some(_)) => Ok(()),
            (Err(refusal), _) => Err(invalid(format!(
                "the vSwitch for the network's subnet cannot be {verb}: {refusal}"
            ))
            .into()),
        }
    }

    /// Reserves the gateway address from a network's CNI configuration, so that other networks and
    /// claims cannot get it. If that fails, `berthctl check` shows a warning and the next ADD tries
    /// again.
    pub(super) async fn reserve_gateways(
        &self,
        request: &Allocate,
        definition: &Definition,
        allocated: &Allocated,
    ) {
        if allocated.allocation.provenance() != Provenance::Defined {
            return;
        }
        let row = &allocated.vswitch;
        for link in definition.links(request, row) {
            let gateway = link.gateway.filter(|at| !row.excludes(*at));
            let Some(command) = gateway.and_then(|at| reserve(row, &request.key.network, at))
            else {
                continue;
            };
            if let Err(failure) = self.propose_for(request, "reserved", command).await {
                tracing::debug!(%failure, "a network's gateway was not reserved; a later ADD tries again");
            }
        }
    }

    async fn propose_for(
        &self,
        request: &Allocate,
        verb: &str,
        command: Command,
    ) -> Result<Answer, Failure> {
        let mut proposal = proposal(&request.principal, request.trace_id, None, command);
        let reason = format!(
            "{verb} automatically for the subnet in the CNI configuration of network {}",
            request.key.network
        );
        proposal.reason = Reason::new(&reason).unwrap_or(proposal.reason);
        self.propose(proposal).await
    }
}

fn reserve(row: &VSwitch, network: &NetworkName, gateway: IpAddr) -> Option<Command> {
    Some(Command::NoteVSwitch(NoteVSwitch {
        name: row.name.clone(),
        note: Note::Reserve(Reservation {
            range: AddressRange {
                first: gateway,
                last: gateway,
            },
            owner: Reason::new(network.as_str()).ok()?,
            comment: Reason::new("the gateway in its CNI configuration").ok()?,
            until_wall_ms: None,
        }),
    }))
}

fn managed_tag_command(name: &VSwitchName) -> Option<Command> {
    let key = TagKey::new(MANAGED_TAG.0).ok()?;
    let value = TagValue::new(MANAGED_TAG.1).ok()?;
    Some(Command::NoteVSwitch(NoteVSwitch {
        name: name.clone(),
        note: Note::Tags {
            set: vec![Tag { key, value }],
            remove: Vec::new(),
        },
    }))
}

/// Returns the command that enlarges the vSwitch to the subnets in the CNI configuration. Returns
/// `None` if the vSwitch is already large enough, or if this configuration is not allowed to resize
/// it.
fn resize_command(row: &VSwitch, definition: &Definition) -> Option<SetVSwitch> {
    let wider = |current: Subnet| {
        let mut defined_cidrs = definition.subnets.iter().map(|defined| defined.subnet.cidr);
        let cidr = defined_cidrs
            .find(|cidr| cidr.contains(&current.cidr))
            .unwrap_or(current.cidr);
        Subnet { cidr, ..current }
    };
    // Keep the old subnet's network and broadcast addresses excluded. Running pods still have the
    // old prefix length, so they do not treat these as ordinary addresses.
    let ends = row.subnets().flat_map(|its| its.excluded_by_rule(row.kind));
    (definition.may_grow(row) && !definition.is_within(row)).then(|| SetVSwitch {
        name: row.name.clone(),
        ipv4: row.ipv4.map(wider),
        ipv6: row.ipv6.map(wider),
        exclusions: merge(ends.chain(row.exclusions()).collect()),
        cooling_ms: row.cooling_ms,
        lease: row.lease.is_on,
        overlay_fencing: row.overlay_fencing,
        outside: None,
    })
}

/// Returns the command that creates a vSwitch for the subnets in a CNI configuration, or `None` if
/// the configuration has no subnets.
///
/// The vSwitch has no zone, so every node can use it. Other networks do not use it as a fallback.
fn new_vswitch(
    ledger: &Ledger,
    network: &NetworkName,
    definition: &Definition,
) -> Result<Option<CreateVSwitch>, Refusal> {
    let Some(first) = definition.subnets.first() else {
        return Ok(None);
    };
    let by_subnet = format!("subnet-{}", first.subnet.cidr).replace(['/', ':'], "-");
    let names = [network.as_str(), &by_subnet].map(VSwitchName::new);
    let mut free = names
        .into_iter()
        .flatten()
        .filter(|name| ledger.vswitch_named(name).is_none());
    let Some(name) = free
        .next()
        .filter(|_| ledger.vswitches().count() < VSWITCHES_MAX)
    else {
        let key = &first.key;
        let cidr = first.subnet.cidr;
        return Err(invalid(format!(
            "{key} is {cidr}, but no vSwitch has that subnet; create one with `berthctl vswitch create NAME --cidr {cidr}`"
        )));
    };
    let subnet_of_family = |family| {
        definition
            .subnets
            .iter()
            .map(DefinedSubnet::with_default_gateway)
            .find(|subnet| subnet.family() == family)
    };
    Ok(Some(CreateVSwitch {
        name,
        // An empty zone is always valid.
        zone: Zone::new("").expect("allowed"),
        ipv4: subnet_of_family(Family::V4),
        ipv6: subnet_of_family(Family::V6),
        exclusions: Vec::new(),
        cooling_ms: COOLING_MS,
        kind: NetworkKind::Routed,
        cloud: None,
        lease: false,
        overlay_fencing: false,
        outside: Default::default(),
    }))
}

fn invalid(reason: String) -> Refusal {
    let field = FIELD;
    Refusal::Invalid { field, reason }
}
