//! Reads what a pod requests for one interface through its annotations, PodNetworking rule and
//! claim template. Any claim that the pod already has is ignored here.

use super::{
    Addresses, Fit, Interface, Part, Pod, Rows, Source, Wanted, listed, static_forbidden_message,
};
use crate::release_policy;
use berth_domain::id::{ClaimIdentity, ClaimKey, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{
    Allocation, AllocationType, ClaimTemplate, PodNetworking, Policy, VSwitch,
};
use berth_domain::workload::WorkloadKind;
use berthd_facts::annotations::addresses::AddressList;
use berthd_facts::annotations::{
    self, ADDRESS_ANNOTATION, CLAIM_ANNOTATION, InterfaceAnnotation, OTHER_ZONE_ANNOTATION,
    STATIC_ANNOTATION, VSWITCH_ANNOTATION,
};
use std::net::IpAddr;
use std::sync::Arc;

/// What a pod requests for one interface, regardless of any claim that it already has.
#[derive(Clone, Debug, Default)]
pub struct Asked {
    /// The requested claim, if it is of a kind that different pods can use. This is the claim key
    /// in the pod's annotation, or else a key derived from the pod's annotated address, or else the
    /// pod's claim template.
    pub shared: Part<Wanted>,
    /// The addresses in the pod's address annotation.
    pub addresses: Part<Addresses>,
    /// The vSwitch in the pod's annotation, or else the vSwitch that contains its annotated
    /// address.
    pub vswitch: Part<VSwitchId>,
    /// The release policy in the pod's annotation, or else that of its PodNetworking rule.
    pub policy: Part<Policy>,
    /// True if the pod's annotation has the policy `scale-down`, which is valid only for a
    /// StatefulSet's pod.
    pub needs_stateful_set: bool,
    /// Whether the claim that is named after the pod may get a new address when the pod is
    /// scheduled to another zone.
    pub may_change_zone: Part<bool>,
}

struct Reader<'a, R> {
    pod: &'a Pod,
    interface: &'a Interface<'a>,
    rows: &'a R,
}

impl Asked {
    pub(super) fn read(
        pod: &Pod,
        interface: &Interface<'_>,
        rule: Option<&PodNetworking>,
        rows: &impl Rows,
    ) -> Self {
        let reader = Reader {
            pod,
            interface,
            rows,
        };
        let policy = reader.policy(rule);
        let mut asked = Self {
            shared: reader.key(),
            addresses: reader.addresses(),
            vswitch: reader.vswitch(),
            needs_stateful_set: matches!(
                policy,
                Part::Set(Policy::OnScaleDown, Source::Annotation(_))
            ),
            policy,
            may_change_zone: reader.may_change_zone(),
        };
        if asked.needs_stateful_set
            && WorkloadKind::of(&pod.named.fact.owner) != Some(WorkloadKind::StatefulSet)
        {
            let reason =
                "scale-down works only for pods of a StatefulSet; use keep, delete or ttl=10m";
            asked.policy = Part::invalid(STATIC_ANNOTATION, reason.into());
        }
        if let Part::Set(addresses, source) = &asked.addresses {
            if let Addresses::Exactly(addresses) = addresses {
                if let Some(key) = reader.key_of(addresses) {
                    asked.shared.fill(Wanted::Key(key), source);
                }
                if let Some(row) = addresses.first().and_then(|at| rows.vswitch_with(*at)) {
                    asked.vswitch.fill(row.id, source);
                }
            }
        } else if let Some(template) = reader.template() {
            asked.shared.fill(
                Wanted::Slot(Arc::clone(&template)),
                &Source::Template(template),
            );
        }
        if let Some(rule) = rule.filter(|rule| rule.spec.allocation == AllocationType::ElasticOnly)
        {
            if asked.key().is_some() {
                asked.shared = Part::invalid(CLAIM_ANNOTATION, static_forbidden_message(rule));
            }
            if asked.policy.get().is_some() {
                asked.policy = Part::invalid(STATIC_ANNOTATION, static_forbidden_message(rule));
            }
        }
        asked
    }

    pub fn key(&self) -> Option<&ClaimKey> {
        match self.shared.get()? {
            Wanted::Key(key) => Some(key),
            _ => None,
        }
    }

    /// Returns the annotations that affect this request, each formatted as "name=value".
    pub fn annotations(&self) -> Vec<String> {
        let parts = [
            self.policy.annotation(),
            self.shared.annotation(),
            self.addresses.annotation(),
            self.vswitch.annotation(),
        ];
        let mut all: Vec<String> = parts
            .into_iter()
            .flatten()
            .map(|annotation| format!("{}={}", annotation.name, annotation.value))
            .collect();
        all.dedup();
        all
    }

    /// Returns true if the claim's key is derived from the annotated address. Any pod in the
    /// namespace that requests this address then gets the same claim.
    pub(super) fn is_keyed_by_address(&self) -> bool {
        self.addresses.get().is_some() && self.key().is_some_and(|key| key.address().is_some())
    }

    /// Returns the release policy for the claim that an ADD would create, or `None` if the ADD
    /// creates no claim.
    pub fn policy_of_new_claim(&self) -> Result<Option<Policy>, Refusal> {
        let default = self
            .is_keyed_by_address()
            .then_some(release_policy::OF_NAMED_ADDRESS);
        Ok(self.policy.checked()?.copied().or(default))
    }
}

impl<R: Rows> Reader<'_, R> {
    fn annotation(&self, known: &str) -> Option<InterfaceAnnotation> {
        self.interface.annotation(&self.pod.named.fact, known)
    }

    /// Returns the vSwitch name in the annotation, with its letter case corrected to match an
    /// existing vSwitch.
    fn vswitch_name<'a>(&'a self, annotation: &'a InterfaceAnnotation) -> &'a str {
        annotations::resolve_name(
            &annotation.value,
            self.rows.vswitch_rows().map(|row| row.name.as_str()),
        )
    }

    fn fit(&self, vswitch: Option<VSwitchId>, has_it: &dyn Fn(&Allocation) -> bool) -> Fit {
        let exact = self
            .annotation(VSWITCH_ANNOTATION)
            .filter(|annotation| annotation.is_exact);
        let annotated = exact
            .as_ref()
            .map(|annotation| self.vswitch_name(annotation));
        let row = self.rows.vswitch_rows().find(|row| Some(row.id) == vswitch);
        self.interface
            .placement
            .fit(row.map(Arc::<VSwitch>::as_ref), annotated, has_it)
    }

    fn vswitch(&self) -> Part<VSwitchId> {
        let Some(annotation) = self.annotation(VSWITCH_ANNOTATION) else {
            return Part::Open;
        };
        let name = self.vswitch_name(&annotation).to_owned();
        let found = self
            .rows
            .vswitch_rows()
            .find(|row| row.name.as_str() == name);
        match found {
            Some(row) => Part::Set(row.id, Source::Annotation(annotation)),
            None => Part::Invalid(Box::new(Refusal::NotFound {
                what: "vSwitch",
                name,
            })),
        }
    }

    fn key(&self) -> Part<Wanted> {
        let Some(annotation) = self.annotation(CLAIM_ANNOTATION) else {
            return Part::Open;
        };
        let name = |key: &ClaimKey| self.pod.claim_name(ClaimIdentity::Key(key.clone()));
        let key = ClaimKey::new(&annotation.value).and_then(|as_written| {
            let name = name(&as_written);
            if self.rows.claim_row(&name).is_some() {
                return Ok(as_written);
            }
            ClaimKey::new(annotations::resolve_name(
                as_written.as_str(),
                self.rows.keys_near(&name),
            ))
        });
        let claim = key
            .as_ref()
            .ok()
            .and_then(|key| self.rows.claim_row(&name(key)));
        let has_it = |other: &Allocation| claim.is_some_and(|claim| other.claim == Some(claim.id));
        if !annotation.is_exact && self.fit(claim.map(|claim| claim.vswitch), &has_it) == Fit::No {
            return Part::Open;
        }
        match key {
            Ok(key) => Part::Set(Wanted::Key(key), Source::Annotation(annotation)),
            Err(error) => Part::invalid(CLAIM_ANNOTATION, error.to_string()),
        }
    }

    /// Returns the key of a claim in the pod's namespace that already has one of these addresses.
    /// If there is none, returns a key derived from the first address.
    fn key_of(&self, addresses: &[IpAddr]) -> Option<ClaimKey> {
        let mut claims = addresses.iter().filter_map(|at| self.rows.claim_with(*at));
        let reserved = claims.find_map(|claim| match &claim.name.identity {
            identity @ ClaimIdentity::Key(key)
                if claim.name == self.pod.claim_name(identity.clone()) =>
            {
                Some(key.clone())
            }
            _ => None,
        });
        reserved.or_else(|| ClaimKey::of_address(*addresses.first()?).ok())
    }

    fn addresses(&self) -> Part<Addresses> {
        let Some(annotation) = self.annotation(ADDRESS_ANNOTATION) else {
            return Part::Open;
        };
        let addresses = match AddressList::parse(&annotation.value)
            .and_then(|list| listed::pick(&list, self.pod, self.rows))
        {
            Ok(addresses) => addresses,
            Err(reason) if annotation.name == ADDRESS_ANNOTATION => {
                return Part::invalid(ADDRESS_ANNOTATION, reason);
            }
            Err(reason) => {
                return Part::invalid(
                    ADDRESS_ANNOTATION,
                    format!("{reason} (in {})", annotation.name),
                );
            }
        };
        let vswitch = addresses.first().and_then(|at| self.rows.vswitch_with(at));
        let has_it = |other: &Allocation| addresses.are_met_by(&other.addresses);
        if !annotation.is_exact && self.fit(vswitch.map(|row| row.id), &has_it) == Fit::No {
            return Part::Open;
        }
        Part::Set(addresses, Source::Annotation(annotation))
    }

    fn template(&self) -> Option<Arc<ClaimTemplate>> {
        let selecting = self.pod.templates(self.rows);
        let fits = selecting.into_iter().map(|row| {
            let has_slot = |other: &Allocation| {
                let claim = other
                    .addresses
                    .first()
                    .and_then(|at| self.rows.claim_with(*at));
                claim.is_some_and(|claim| claim.name.template().as_ref() == Some(&row.name))
            };
            (self.fit(Some(row.vswitch), &has_slot), row)
        });
        let (fit, best) = fits.min_by_key(|(fit, _)| *fit)?;
        (fit != Fit::No).then(|| Arc::clone(best))
    }

    fn policy(&self, rule: Option<&PodNetworking>) -> Part<Policy> {
        let Some(annotation) = self.annotation(STATIC_ANNOTATION) else {
            return match rule.map(|rule| (rule.spec.allocation, &rule.name)) {
                Some((AllocationType::Fixed(policy), name)) => {
                    Part::Set(policy, Source::Rule(name.clone()))
                }
                _ => Part::Open,
            };
        };
        match release_policy::parse(&annotation.value) {
            Ok(policy) => Part::Set(policy, Source::Annotation(annotation)),
            Err(reason) => Part::invalid(STATIC_ANNOTATION, reason),
        }
    }

    fn may_change_zone(&self) -> Part<bool> {
        let Some(annotation) = self
            .annotation(OTHER_ZONE_ANNOTATION)
            .filter(|annotation| !annotation.is_exact)
        else {
            return Part::Open;
        };
        match annotation.value.as_str() {
            "wait" => Part::Set(false, Source::Annotation(annotation)),
            "new-address" => Part::Set(true, Source::Annotation(annotation)),
            other => Part::invalid(
                OTHER_ZONE_ANNOTATION,
                format!("must be wait or new-address, not {other:?}"),
            ),
        }
    }
}
