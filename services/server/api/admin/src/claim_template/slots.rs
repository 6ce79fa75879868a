//! Chooses addresses for the slots of a claim template that have none yet. A slot is the static
//! address of one of the workload's pods. Addresses that the template's running pods already have
//! are preferred. Further ones come from the template's address list.

use super::super::AdminService;
use super::super::chosen::{self, RequestedAddresses};
use super::stored_spelling;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Family, merge};
use berth_domain::apply::{SLOTS_MAX, is_adoptable, slots_needing_addresses};
use berth_domain::choose::{addresses_in_ranges, former_set};
use berth_domain::command::{Command, SetClaimTemplate};
use berth_domain::id::{Generation, VSwitchName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, Allocation, ClaimTemplate};
use berthd_allocator::request::slots::ordinal_slot;
use berthd_api::grpc::decode::invalid;
use berthd_facts::NamedPod;
use berthd_leader::Requester;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A requested claim template, together with the data from outside the ledger that is needed to
/// choose its addresses.
pub(super) struct TemplateRequest {
    template: ClaimTemplate,
    vswitch: VSwitchName,
    named: RequestedAddresses,
    /// True if the request is a partial update, which changes only the fields in its update mask.
    is_masked: bool,
    /// The pods that the template selects. For a StatefulSet's pod, the second element is the slot
    /// number that matches the pod's ordinal.
    pods: Vec<(NamedPod, Option<u32>)>,
}

impl TemplateRequest {
    pub(super) async fn new(
        service: &AdminService,
        template: ClaimTemplate,
        vswitch: VSwitchName,
        is_masked: bool,
    ) -> Result<Self, Failure> {
        let facts = service.backend.reads.facts();
        let name = &template.name;
        if facts.is_awaited(&name.cluster) {
            check_no_pod_to_adopt(service, template.clone()).await?;
        }
        let is_selected = |pod: &NamedPod| {
            pod.cluster == name.cluster
                && pod.namespace == name.namespace
                && pod.fact.is_selected_by(template.selection())
        };
        let selected = facts.pods_needing_address(|fact| fact.is_selected_by(template.selection()));
        let pods = selected
            .into_iter()
            .filter(is_selected)
            .map(|pod| {
                let ordinal = ordinal_slot(facts, name, &pod.name, &pod.fact.owner);
                (pod, ordinal)
            })
            .collect();
        let requester = Requester::Template(Arc::new(template.clone()));
        let named = service
            .requested_addresses(requester, template.ranges.clone())
            .await?;
        Ok(Self {
            template,
            vswitch,
            named,
            is_masked,
            pods,
        })
    }

    pub(super) fn command(&self, ledger: &Ledger) -> Result<Command, Refusal> {
        let vswitch = ledger
            .vswitch_named(&self.vswitch)
            .ok_or_else(|| Refusal::NotFound {
                what: "vSwitch",
                name: self.vswitch.to_string(),
            })?;
        if let Some(range) = self
            .named
            .ranges
            .iter()
            .find(|range| vswitch.subnet(Family::of(range.first)).is_none())
        {
            let reason = format!(
                "{range} is of an IP family that vSwitch {} does not have; remove it from the list",
                vswitch.name
            );
            return Err(invalid("addresses", reason));
        }
        let template = ClaimTemplate {
            vswitch: vswitch.id,
            workload: stored_spelling(ledger, &self.template),
            ranges: self.list(ledger),
            ..self.template.clone()
        };
        // Don't choose addresses if the template has too many slots or would move to another
        // vSwitch. The ledger refuses the command in both cases.
        let keeps_vswitch = ledger
            .claim_template(&template.name)
            .is_none_or(|known| known.vswitch == vswitch.id);
        let open = if template.slots <= SLOTS_MAX && keeps_vswitch {
            slots_needing_addresses(ledger, &template)?
        } else {
            Vec::new()
        };
        let adopted = self.assign_running_pods(ledger, &template, &open);
        let partial = open.iter().map(|number| match adopted.get(number) {
            Some(row) => row.addresses.clone(),
            None => retained_addresses(ledger, &template, *number),
        });
        let addresses = chosen::sets(ledger, vswitch, "slots", &self.named, partial.collect())?;
        let adopted: Vec<Generation> = adopted.values().map(|row| row.generation).collect();
        Ok(Command::SetClaimTemplate(SetClaimTemplate {
            template,
            addresses,
            adopted,
        }))
    }

    /// Returns the address list to store in the template.
    ///
    /// A partial update that adds slots may list addresses for only the new slots. In that case the
    /// addresses of the existing slots are added to the list, so that those slots keep them.
    fn list(&self, ledger: &Ledger) -> Vec<AddressRange> {
        let ClaimTemplate {
            name,
            slots,
            ranges,
            ..
        } = &self.template;
        let grown = ledger
            .claim_template(name)
            .filter(|known| self.is_masked && known.slots < *slots);
        let claims = (0..grown.map_or(0, |known| known.slots))
            .filter_map(|number| ledger.claim_named(&name.slot(number)));
        let unlisted = claims
            .flat_map(|claim| &claim.addresses)
            .filter(|at| !self.template.permits(&[**at]));
        let mut list = merge(
            unlisted
                .map(|at| AddressRange {
                    first: *at,
                    last: *at,
                })
                .collect(),
        );
        list.retain(|kept| {
            addresses_in_ranges(ranges, Family::of(kept.first))
                .nth(*slots as usize - 1)
                .is_none()
        });
        list.extend(ranges);
        list
    }

    /// Assigns running pods to the slots that have no address yet, so that each slot takes over its
    /// pod's address.
    ///
    /// A StatefulSet's pod gets the slot with its ordinal. Any other pod gets the slot whose number
    /// is the position of its address in the template's list, or else the lowest free slot.
    fn assign_running_pods(
        &self,
        ledger: &Ledger,
        template: &ClaimTemplate,
        open: &[u32],
    ) -> BTreeMap<u32, Arc<Allocation>> {
        let mut adopted = BTreeMap::new();
        for (pod, ordinal) in &self.pods {
            let Some(row) = adoptable(ledger, template, pod) else {
                continue;
            };
            let is_free = |number: &u32| open.contains(number) && !adopted.contains_key(number);
            let place = row.addresses.iter().find_map(|own| {
                let mut places = (0..template.slots.min(SLOTS_MAX))
                    .zip(addresses_in_ranges(&template.ranges, Family::of(*own)));
                places.find_map(|(number, at)| (at == *own).then_some(number))
            });
            // Ignore the ordinal if another pod already has that slot. This happens when the
            // template selects two StatefulSets.
            let number = match ordinal.filter(|number| !adopted.contains_key(number)) {
                Some(number) => Some(number).filter(is_free),
                None => place.into_iter().chain(open.iter().copied()).find(is_free),
            };
            adopted.extend(number.map(|number| (number, row)));
        }
        adopted
    }
}

/// Returns the pod's first allocation in the template's vSwitch, if a slot of the template can take
/// over its addresses.
fn adoptable(ledger: &Ledger, template: &ClaimTemplate, pod: &NamedPod) -> Option<Arc<Allocation>> {
    let is_its = |row: &Arc<Allocation>| {
        row.vswitch == template.vswitch
            && (pod.fact.uid.is_empty() || pod.fact.uid == row.pod.uid.as_str())
    };
    let row = ledger
        .pod_allocations(&pod.cluster, &pod.namespace, &pod.name)
        .into_iter()
        .find(is_its)?;
    (template.permits(&row.addresses) && is_adoptable(ledger, &row, &template.security_groups))
        .then_some(row)
}

/// Returns the current addresses of slot `number` that the template's new list still allows. For
/// example, a dual-stack slot keeps its IPv4 address if only the IPv6 part of the list changes. A
/// slot that was deleted gets its former addresses back.
fn retained_addresses(ledger: &Ledger, template: &ClaimTemplate, number: u32) -> Vec<IpAddr> {
    let name = template.name.slot(number);
    let Some(claim) = ledger.claim_named(&name) else {
        let former = former_set(ledger, &name, &[template.vswitch], &template.ranges);
        let mut addresses = former.map(|(_, set)| set).unwrap_or_default();
        addresses.retain(|at| ledger.holder(*at).is_none());
        return addresses;
    };
    let mut addresses = claim.addresses.clone();
    addresses.retain(|at| {
        template.permits(&[*at])
            && matches!(
                ledger.address_state(*at),
                Some(AddressState::Held { on: None, .. })
            )
    });
    addresses
}

/// Refuses a new claim template if a running pod might belong to it.
///
/// Called when the operator has not reported the pods yet, for example after a server restart.
/// Without that report we cannot tell which pods the template selects, so it could not take over
/// their addresses.
async fn check_no_pod_to_adopt(
    service: &AdminService,
    template: ClaimTemplate,
) -> Result<(), Failure> {
    let ledger = service.backend.reads.read(Ledger::clone).await?;
    if ledger.claim_template(&template.name).is_some() {
        return Ok(());
    }
    blocking(move || {
        let name = &template.name;
        let running = ledger.nodes().flat_map(|node| ledger.node_allocations(node.id)).find(|row| {
            row.key.cluster == name.cluster
                && row.pod.namespace == name.namespace
                && row.claim.is_none()
                && template.permits(&row.addresses)
                && template.selection().may_select(&row.pod.name)
        });
        running.map_or(Ok(()), |row| {
            Err(Failure::Unavailable {
                reason: format!(
                    "berth-operator has not reported whether the running pod {} belongs to this template; check that it runs, and try again",
                    row.pod.name
                ),
            })
        })
    })
    .await
}
