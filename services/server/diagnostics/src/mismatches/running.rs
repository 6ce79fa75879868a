//! Builds the [`AddressRequest`] for each interface of a running pod, and distinguishes such a pod
//! from one that is still starting.

use berth_domain::Ledger;
use berth_domain::id::{ClaimIdentity, ClaimName, ClaimTemplateName};
use berth_domain::row::{Allocation, Claim, ClaimState, ClaimTemplate, VSwitch};
use berthd_allocator::request::slots::{last_slot, own_slot, reserved_for};
use berthd_allocator::request::{AddressRequest, Fit, Interface, Placement, Pod};
use berthd_facts::annotations::{Link, secondary_networks};
use berthd_facts::{Facts, Lookup, NamedPod, OPERATOR_EPOCH_MIN};
use berthd_leader::wall_clock::now_wall_ms;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One interface of a pod that already has its addresses.
#[derive(Clone, Copy)]
pub(super) struct Running<'a> {
    pub row: &'a Allocation,
    /// The allocations of all the pod's interfaces, in the order that [`rows`] returns.
    pub rows: &'a [Arc<Allocation>],
}

/// Counts the free slots (static addresses) of each claim template. A slot is not free if a pod has
/// it, or if a starting pod is about to take it.
pub(crate) struct FreeSlots<'a> {
    ledger: &'a Ledger,
    facts: &'a Facts,
    counts: BTreeMap<ClaimTemplateName, usize>,
}

/// Returns the allocations of this pod, excluding those of other pods with the same name. `eth0`
/// comes first, followed by the others in the order of their ADDs.
pub(super) fn rows(ledger: &Ledger, pod: &NamedPod) -> Vec<Arc<Allocation>> {
    let mut rows = ledger.pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
    let uid = pod.fact.uid.as_str();
    rows.retain(|row| uid.is_empty() || ["", uid].contains(&row.pod.uid.as_str()));
    rows.sort_by_key(|row| (!row.key.is_of_cluster_network(), row.generation));
    rows
}

/// Returns the pod if it has finished starting, so that its addresses can be compared with what it
/// requests.
///
/// Returns `None` if the pod may still get more interfaces. Also returns `None` if our data about
/// the pod may be outdated, because the operator stopped reporting before the pod's last ADD.
pub(super) fn started_pod(
    facts: &Facts,
    named: &NamedPod,
    rows: &[Arc<Allocation>],
) -> Option<Pod> {
    let bound_wall_ms = rows.iter().map(|row| row.bound_wall_ms).max()?;
    let pod = Pod::reported(named.clone(), facts);
    let Lookup::Known(fact, version) = facts.pod(&named.cluster, &named.namespace, &named.name)
    else {
        // The operator has not reported this pod. It is only known from its ADD, so its labels are
        // unknown.
        return Some(Pod {
            has_labels: false,
            ..pod
        });
    };
    let secondary = rows.iter().filter(|row| !row.key.is_of_cluster_network());
    // Only check whether the pod is still starting if the data comes from the operator, because
    // other sources do not include the pod's status.
    let is_starting = version.epoch >= OPERATOR_EPOCH_MIN
        && !fact.has_address
        && secondary.count() < secondary_networks(&fact.annotations);
    let is_outdated = facts.live_age_ms(&named.cluster).is_none()
        && facts.may_predate(&named.cluster, bound_wall_ms, now_wall_ms());
    (!is_starting && !is_outdated).then_some(pod)
}

impl Running<'_> {
    pub fn request(&self, ledger: &Ledger, pod: &Pod, peer_annotations: bool) -> AddressRequest {
        let interface = Interface {
            link: Link::from_attachment(&self.row.key),
            peer_annotations,
            own_claim: self.own_claim(ledger, pod),
            placement: self,
        };
        AddressRequest::of(pod, &interface, ledger)
    }

    /// Returns what the pod requests for this interface, including through the annotations of other
    /// IPAM plugins. Such annotations are then reported if they had no effect.
    ///
    /// They are left out if Berth's own annotations ask for a claim that the interface lacks,
    /// because they could hide that problem.
    pub fn full_request(&self, ledger: &Ledger, pod: &Pod) -> AddressRequest {
        let own = self.request(ledger, pod, false);
        let lacks_claim = self.row.claim.is_none() && own.claim.get().is_some();
        if lacks_claim || pod.named.fact.annotations.is_empty() {
            return own;
        }
        self.request(ledger, pod, true)
    }

    pub fn is_first(&self) -> bool {
        self.rows
            .first()
            .is_some_and(|first| first.key == self.row.key)
    }

    /// Returns the pod's own claim for this interface: the one it currently uses, or else the one
    /// that its next ADD would use.
    fn own_claim<'a>(&self, ledger: &'a Ledger, pod: &Pod) -> Option<&'a Arc<Claim>> {
        let row = self.row;
        let held = row.claim.and_then(|id| ledger.claim(id));
        held.filter(|claim| claim.name.pod().is_some()).or_else(|| {
            let named =
                ledger.claim_named(&ClaimName::of_sandbox(&row.key, &row.pod, ledger.version()));
            if row.key.is_of_cluster_network() {
                return named;
            }
            let plain =
                ledger.claim_named(&pod.claim_name(ClaimIdentity::Pod(row.pod.name.clone())));
            named.or(plain.filter(|_| self.is_first())).filter(|claim| {
                claim.vswitch == row.vswitch
                    && claim
                        .network()
                        .is_none_or(|network| *network == row.key.network)
                    && !claim.is_bound_to_sibling_interface(&row.key)
            })
        })
    }
}

impl Placement for Running<'_> {
    /// Decides whether a request that names no interface applies to this interface. The request
    /// applies to the first of these that exists:
    /// - the interface that already has the requested address,
    /// - an interface in the requested vSwitch,
    /// - the pod's first interface.
    fn fit(
        &self,
        vswitch: Option<&VSwitch>,
        _: Option<&str>,
        has_it: &dyn Fn(&Allocation) -> bool,
    ) -> Fit {
        let holder = self.rows.iter().find(|row| has_it(row));
        let near =
            vswitch.and_then(|vswitch| self.rows.iter().find(|row| row.vswitch == vswitch.id));
        match holder.or(near) {
            Some(row) if row.key == self.row.key => Fit::Yes,
            None if self.is_first() => Fit::LastResort,
            _ => Fit::No,
        }
    }
}

impl<'a> FreeSlots<'a> {
    pub fn of(ledger: &'a Ledger, facts: &'a Facts, pods: &[NamedPod]) -> Self {
        let mut counts = BTreeMap::new();
        for template in ledger.claim_templates() {
            let free = (0..template.slots).filter(|number| {
                is_free(ledger, template, *number)
                    && reserved_for(template, *number, ledger, facts).is_none()
            });
            counts.insert(template.name.clone(), free.count());
        }
        for named in pods
            .iter()
            .filter(|pod| !pod.fact.has_address && !pod.fact.node.is_empty())
        {
            if rows(ledger, named).is_empty()
                && let Some(template) =
                    AddressRequest::of_pod(&Pod::reported(named.clone(), facts), ledger).template()
                && last_slot(template, &named.name, ledger).is_none()
                && let Some(count) = counts.get_mut(&template.name)
            {
                *count = count.saturating_sub(1);
            }
        }
        Self {
            ledger,
            facts,
            counts,
        }
    }

    /// Returns true if a replacement for this pod would get a slot of the template.
    pub fn has_one_for(&self, template: &ClaimTemplate, pod: &NamedPod) -> bool {
        match own_slot(
            template,
            &pod.name,
            &pod.fact.owner,
            self.ledger,
            self.facts,
        ) {
            Some(number) => number < template.slots && is_free(self.ledger, template, number),
            None => self
                .counts
                .get(&template.name)
                .is_some_and(|count| *count > 0),
        }
    }
}

fn is_free(ledger: &Ledger, template: &ClaimTemplate, number: u32) -> bool {
    let claim = ledger.claim_named(&template.name.slot(number));
    claim.is_none_or(|claim| matches!(claim.state, ClaimState::Held { .. }))
}
