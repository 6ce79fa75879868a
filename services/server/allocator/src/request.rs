//! Computes what one interface of a pod should get: its claim, addresses, vSwitches, security
//! groups and release policy. The inputs are the pod, its owners, PodNetworking rules, claims and
//! claim templates. This code does no I/O.
//!
//! ADDs, the scheduler, recovery, claim expiry and diagnostics all use this module, so they cannot
//! disagree.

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

/// Describes what one interface of a pod should get. The default value describes an ordinary pod
/// with a dynamic address.
#[derive(Clone, Debug, Default)]
pub struct AddressRequest {
    /// The claim to use or create. If this is not set, the address is dynamic.
    pub claim: Part<Wanted>,
    /// The claim itself, if it already exists. This is always `None` for a claim template's slot.
    pub existing: Option<Arc<Claim>>,
    pub addresses: Part<Addresses>,
    pub vswitches: Part<Vec<VSwitchId>>,
    pub groups: Part<Vec<SecurityGroup>>,
    pub policy: Part<Policy>,
    /// The PodNetworking rule that applies to the pod.
    pub rule: Option<Arc<PodNetworking>>,
    /// What the pod itself requests, regardless of any existing claim. This is used whenever the
    /// pod needs a new address. That includes a pod that has moved to another zone, or whose claim
    /// template has no free slot.
    pub asked: Asked,
}

/// The kind of claim that a pod should get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The pod's own claim, which is named after the pod.
    Own,
    Key(ClaimKey),
    /// Any slot (numbered claim) of this claim template.
    Slot(Arc<ClaimTemplate>),
    /// The claim of a virtual machine or an IPAMClaim. The ADD must verify that the pod belongs to
    /// that owner.
    Owned(ClaimIdentity),
}

impl AddressRequest {
    /// Computes the request for one interface of a pod.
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
        // Apply the sources from strongest to weakest. Each one sets only the parts that are still
        // unset.
        request.follow_template();
        if request.asked.policy.annotation().is_some() {
            request.policy.or(&request.asked.policy);
        }
        // If an administrator created or changed the claim, its settings take precedence over the
        // PodNetworking rule. If an ADD created it, the rule takes precedence, because such a claim
        // only records what was requested at the time.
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

    /// Computes the request for the pod's `eth0`. This is for callers that know only the pod, and
    /// not its sandbox or network.
    pub fn of_pod(pod: &Pod, rows: &impl Rows) -> Self {
        Self::of(pod, &Interface::eth0(pod, rows), rows)
    }

    pub fn template(&self) -> Option<&Arc<ClaimTemplate>> {
        match self.claim.get()? {
            Wanted::Slot(template) => Some(template),
            _ => None,
        }
    }

    /// Chooses the pod's claim. The order of preference is:
    /// 1. the existing claim that is named after the pod,
    /// 2. the claim of the pod's IPAMClaim,
    /// 3. a claim that the pod names by key,
    /// 4. the claim of the pod's virtual machine,
    /// 5. a slot of a claim template,
    /// 6. a new claim that is named after the pod.
    fn choose_claim(&mut self, pod: &Pod, interface: &Interface<'_>, rows: &impl Rows) {
        let row = |identity| rows.claim_row(&pod.claim_name(identity)).cloned();
        let asked = &self.asked;
        let owned = pod
            .owned_claim(interface.link.interface)
            .filter(|identity| match identity {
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
            // A new claim for an annotated address is normally keyed by that address. With the
            // policies `delete` and `scale-down`, name it after the pod instead. Those policies
            // need to know which pod the claim belongs to.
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

    /// Describes the request for users, as a list of phrases. Only the parts that are set are
    /// included. Each phrase ends with the source of its values in parentheses, such as an
    /// annotation or a rule.
    pub fn described(&self, rows: &impl Rows) -> Vec<String> {
        let claim = self.claim.described(|wanted| match wanted {
            Wanted::Own => "a static address of its own".to_owned(),
            Wanted::Key(key) => format!("claim key={key}"),
            Wanted::Slot(_) => "a slot".to_owned(),
            Wanted::Owned(identity) => format!("claim {identity}"),
        });
        let mut parts: Vec<_> = [
            claim,
            self.addresses.described(ToString::to_string),
            self.vswitches.described(|ids| vswitch_names(ids, rows)),
            self.groups
                .described(|groups| format!("security groups {}", joined(groups, ", "))),
            self.policy
                .described(|policy| format!("release policy {}", policy_annotation_value(*policy))),
        ]
        .into_iter()
        .flatten()
        .collect();
        parts.dedup();
        let phrase = |alike: &[(String, String)]| {
            let values = joined(alike.iter().map(|(value, _)| value), ", ");
            format!("{values} ({})", alike[0].1)
        };
        parts
            .chunk_by(|phrase_part, next| phrase_part.1 == next.1)
            .map(phrase)
            .collect()
    }
}

impl Pod {
    /// Returns the identity of the claim that the pod's IPAMClaim, or else its virtual machine,
    /// would have for this interface.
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

/// Returns the error text for a pod that requests a static address although its PodNetworking rule
/// forbids that.
pub fn static_forbidden_message(rule: &PodNetworking) -> String {
    format!(
        "a static address was requested, but PodNetworking {} does not allow static addresses for its pods; see `berthctl policy show {}`",
        rule.name, rule.name
    )
}

/// Formats a list of vSwitches as alternatives, such as "vSwitch a or b".
pub fn vswitch_names(ids: &[VSwitchId], rows: &impl Rows) -> String {
    let listed = rows.vswitch_rows().filter(|row| ids.contains(&row.id));
    format!("vSwitch {}", joined(listed.map(|row| &row.name), " or "))
}

/// Formats a release policy as the manual writes it in annotations, with "keep" instead of "never".
pub fn policy_annotation_value(policy: Policy) -> String {
    match policy {
        Policy::Never => "keep".to_owned(),
        other => release_policy::text(other),
    }
}

pub fn joined(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(separator)
}
