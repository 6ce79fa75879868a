//! Says what one interface of a pod should have, from the pod, its owners, rules, claims and templates. Pure.
//!
//! The ADD, the scheduler, recovery, the claims' life cycle and diagnostics all ask here, so they cannot disagree.

mod asked;
mod inputs;
mod listed;
mod part;
pub mod slots;
mod young_claim;

pub use asked::Asked;
pub use inputs::{Fit, Interface, Placement, Pod, Rows, Unplaced};
pub use part::{Addresses, Part, Source};

use crate::release_policy;
use berth_domain::id::*;
use berth_domain::row::{Claim, ClaimTemplate, PodNetworking, Policy};
use berthd_facts::INSTANCE;
use std::sync::Arc;

/// What one interface should have. The default is an ordinary pod's.
#[derive(Clone, Debug, Default)]
pub struct AddressRequest {
    /// The claim to use or to make. If this is open, the address is dynamic.
    pub claim: Part<Wanted>,
    /// The wanted claim's row, if it exists and is no slot.
    pub existing: Option<Arc<Claim>>,
    pub addresses: Part<Addresses>,
    pub vswitches: Part<Vec<VSwitchId>>,
    pub groups: Part<Vec<SecurityGroup>>,
    pub policy: Part<Policy>,
    /// The PodNetworking that applies.
    pub rule: Option<Arc<PodNetworking>>,
    /// What the pod asks for itself. It gets a new address by this, also in another zone or when no slot is free.
    pub asked: Asked,
}

/// A kind of claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The claim that has the pod's name.
    Own,
    Key(ClaimKey),
    /// Any slot of this template.
    Slot(Arc<ClaimTemplate>),
    /// The claim of a virtual machine or an IPAMClaim. The ADD needs proof that the pod is theirs.
    Owned(ClaimIdentity),
}

impl AddressRequest {
    pub fn of(pod: &Pod, interface: &Interface<'_>, rows: &impl Rows) -> Self {
        let rule = pod.rule(rows);
        let asked = Asked::read(pod, interface, rule.as_deref(), rows);
        let mut request = Self {
            addresses: asked.addresses.clone(),
            vswitches: asked.vswitch.clone().map(|id| vec![id]),
            rule,
            asked,
            ..Self::default()
        };
        request.choose_claim(pod, interface, rows);
        // Each source fills what those before it have left open.
        request.follow_template();
        if request.asked.policy.annotation().is_some() {
            request.policy.or(&request.asked.policy);
        }
        // A claim that an ADD made declares nothing: it only records what was asked for then.
        let existing = request.existing.clone();
        if let Some(claim) = existing.as_ref().filter(|row| row.first_add_wall_ms == 0) {
            request.follow_claim(claim);
        }
        request.follow_rule();
        if let Some(claim) = &existing {
            request.follow_claim(claim);
        } else if let Ok(Some(policy)) = request.asked.policy_of_new_claim() {
            request.policy.fill(policy, &Source::Default);
        }
        request
    }

    /// The request of `eth0`, for callers that know neither the pod's sandbox nor its network.
    pub fn of_pod(pod: &Pod, rows: &impl Rows) -> Self {
        Self::of(pod, &Interface::eth0(pod, rows), rows)
    }

    pub fn template(&self) -> Option<&Arc<ClaimTemplate>> {
        match self.claim.get()? {
            Wanted::Slot(template) => Some(template),
            _ => None,
        }
    }

    /// The pod's own claim comes first, then its IPAMClaim's, a key's, its machine's, a slot, and a new claim of its own.
    fn choose_claim(&mut self, pod: &Pod, interface: &Interface<'_>, rows: &impl Rows) {
        let row = |identity| rows.claim_row(&pod.claim_name(identity)).cloned();
        let asked = &self.asked;
        let owned = pod.owned_claim(interface.link.interface);
        let owned = owned.filter(|identity| match identity {
            ClaimIdentity::Vm(_) => asked.key().is_none() && row(identity.clone()).is_some(),
            _ => true,
        });
        if let Some(own) = interface.own_claim {
            self.claim = Part::Set(Wanted::Own, Source::Claim(Arc::clone(own)));
            self.existing = Some(Arc::clone(own));
        } else if let Some(identity) = owned {
            self.existing = row(identity.clone());
            self.claim = Part::Set(Wanted::Owned(identity), Source::Owner);
        } else {
            let key = asked.key().cloned();
            self.existing = key.and_then(|key| row(ClaimIdentity::Key(key)));
            // These policies go by one pod's name, which a key does not have.
            let is_by_name = matches!(
                asked.policy.get(),
                Some(Policy::Delete | Policy::OnScaleDown)
            );
            if self.existing.is_some() || !is_by_name || !asked.is_keyed_by_address() {
                self.claim.or(&asked.shared);
            }
            self.claim.or(&asked.policy.clone().map(|_| Wanted::Own));
        }
    }

    fn follow_template(&mut self) {
        let Some(template) = self.template().cloned() else {
            return;
        };
        let source = Source::Template(Arc::clone(&template));
        if !template.ranges.is_empty() {
            self.addresses
                .fill(Addresses::Within(template.ranges.clone()), &source);
        }
        self.vswitches.fill(vec![template.vswitch], &source);
        self.groups.fill_list(&template.security_groups, &source);
        self.policy.fill(template.policy, &source);
    }

    fn follow_claim(&mut self, claim: &Arc<Claim>) {
        let source = Source::Claim(Arc::clone(claim));
        self.addresses
            .fill(Addresses::Exactly(claim.addresses.clone()), &source);
        self.vswitches.fill(vec![claim.vswitch], &source);
        self.groups.fill_list(&claim.security_groups, &source);
        self.policy.fill(claim.policy, &source);
    }

    fn follow_rule(&mut self) {
        self.policy.or(&self.asked.policy);
        if let Some(rule) = &self.rule {
            let source = Source::Rule(rule.name.clone());
            self.vswitches.fill_list(&rule.spec.vswitches, &source);
            self.groups.fill_list(&rule.spec.security_groups, &source);
        }
    }

    /// The parts that are not open, in phrases that each end in a source.
    pub fn described(&self, rows: &impl Rows) -> Vec<String> {
        let claim = self.claim.described(|wanted| match wanted {
            Wanted::Own => "a static address of its own".to_owned(),
            Wanted::Key(key) => format!("claim key={key}"),
            Wanted::Slot(_) => "a slot".to_owned(),
            Wanted::Owned(identity) => format!("claim {identity}"),
        });
        let parts = [
            claim,
            self.addresses.described(ToString::to_string),
            self.vswitches.described(|ids| vswitch_names(ids, rows)),
            self.groups
                .described(|groups| format!("security groups {}", joined(groups, ", "))),
            self.policy
                .described(|policy| format!("release policy {}", policy_word(*policy))),
        ];
        let mut parts: Vec<_> = parts.into_iter().flatten().collect();
        parts.dedup();
        let phrase = |alike: &[(String, String)]| {
            let values = joined(alike.iter().map(|(value, _)| value), ", ");
            format!("{values} ({})", alike[0].1)
        };
        parts
            .chunk_by(|one, next| one.1 == next.1)
            .map(phrase)
            .collect()
    }
}

impl Pod {
    /// The claim that its IPAMClaim, or else its virtual machine, would have for an interface.
    fn owned_claim(&self, interface: &str) -> Option<ClaimIdentity> {
        let fact = &self.named.fact;
        if let Some(reference) = fact.ipam_claims.get(interface) {
            return PodName::new(reference).ok().map(ClaimIdentity::IpamClaim);
        }
        let vm = PodName::new(fact.owner.strip_prefix(INSTANCE)?).ok()?;
        Some(ClaimIdentity::of_vm(
            vm,
            InterfaceName::new(interface).ok()?,
        ))
    }
}

/// The rest of a sentence about a static address that was asked for.
pub fn no_statics(rule: &PodNetworking) -> String {
    format!(
        "a static address was requested, but PodNetworking {} does not allow static addresses for its pods; see `berthctl policy show {}`",
        rule.name, rule.name
    )
}

/// Names the choice: "vSwitch a or b".
pub fn vswitch_names(ids: &[VSwitchId], rows: &impl Rows) -> String {
    let listed = rows.vswitch_rows().filter(|row| ids.contains(&row.id));
    format!("vSwitch {}", joined(listed.map(|row| &row.name), " or "))
}

/// Writes a policy as the manual's annotations do.
pub fn policy_word(policy: Policy) -> String {
    match policy {
        Policy::Never => "keep".to_owned(),
        other => release_policy::text(other),
    }
}

pub fn joined(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    let texts: Vec<String> = items.into_iter().map(|one| one.to_string()).collect();
    texts.join(separator)
}
