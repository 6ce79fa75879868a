//! Compares one interface of a running pod with what the pod requests, and suggests the command
//! that fixes each difference.

use super::cluster_flag;
use super::running::{FreeSlots, Running};
use berth_conventions::annotations::OWN;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClaimIdentity, ClaimName};
use berth_domain::row::{Claim, ClaimState, Overflow, Policy};
use berthd_allocator::request::{
    AddressRequest, Addresses, Part, Pod, Source, Wanted, joined, policy_annotation_value,
    vswitch_names,
};
use berthd_facts::Facts;
use berthd_facts::annotations::{
    ADDRESS_ANNOTATION, InterfaceAnnotation, STATIC_ANNOTATION, VSWITCH_ANNOTATION,
};

/// The reason for a finding, and its message as text that follows the pod's name.
type Difference = (Reason, String);

pub(super) struct Comparison<'a> {
    pub ledger: &'a Ledger,
    pub facts: &'a Facts,
    pub slots: &'a FreeSlots<'a>,
    pub pod: &'a Pod,
    pub running: Running<'a>,
    pub request: &'a AddressRequest,
}

/// Returns the annotation if the request comes from an annotation of another IPAM plugin, rather
/// than one of Berth's own.
fn foreign_annotation(source: &Source) -> Option<&InterfaceAnnotation> {
    match source {
        Source::Annotation(annotation) if !annotation.name.starts_with(OWN) => Some(annotation),
        _ => None,
    }
}

fn difference(source: &Source, wanted: &str, actual: &str, remedy: &str) -> Difference {
    let reason = match source {
        Source::Annotation(_) => Reason::AnnotationIgnored,
        _ => Reason::AddressDiffers,
    };
    (
        reason,
        format!("should have {wanted} ({source}), but {actual}: {remedy}"),
    )
}

impl Comparison<'_> {
    /// Returns the ways in which the interface differs from what its pod requests.
    ///
    /// A wrong claim leads to a wrong address, which leads to a wrong vSwitch. So of these
    /// differences, only the first is reported.
    pub fn differences(&self) -> Vec<Difference> {
        let place = self
            .claim()
            .or_else(|| self.addresses())
            .or_else(|| self.vswitch())
            .or_else(|| self.groups());
        let all = [self.invalid(), place, self.overridden(), self.policy()];
        all.into_iter().flatten().collect()
    }

    /// Returns true if the interface does not use the vSwitch or security groups that its
    /// PodNetworking rule specifies. Settings that an annotation, a template or a manually created
    /// claim overrides are ignored.
    pub fn is_outside_rule(&self) -> bool {
        let AddressRequest {
            vswitches, groups, ..
        } = self.request;
        matches!(vswitches, Part::Set(_, Source::Rule(_))) && self.vswitch().is_some()
            || matches!(groups, Part::Open | Part::Set(_, Source::Rule(_)))
                && self.groups().is_some()
    }

    fn invalid(&self) -> Option<Difference> {
        let asked = &self.request.asked;
        let is_reported = self.pod.has_labels;
        let refusals = [
            asked.shared.checked().err(),
            // Check the policy and the addresses fully only if the operator has reported the pod.
            // Otherwise we only have the container runtime's data, which lacks the pod's owner and
            // truncates long values.
            asked
                .policy
                .checked()
                .err()
                .filter(|_| is_reported || !asked.needs_stateful_set),
            asked.addresses.checked().err().filter(|_| is_reported),
            asked.vswitch.checked().err(),
            asked.may_change_zone.checked().err(),
        ];
        let refusal = refusals.into_iter().flatten().next()?;
        let text = format!(
            "has an annotation without effect, for which its replacement may be refused; correct or remove it: {refusal}"
        );
        Some((Reason::AnnotationIgnored, text))
    }

    /// Reports an interface that should have a static address from a claim, but does not.
    pub fn claim(&self) -> Option<Difference> {
        let Part::Set(wanted, source) = &self.request.claim else {
            return None;
        };
        let row = self.running.row;
        let existing = self.request.existing.as_ref();
        if foreign_annotation(source).is_some()
            || existing.is_some_and(|claim| row.claim == Some(claim.id))
        {
            return None;
        }
        let annotated = self.request.asked.addresses.get();
        let is_dynamic = row.claim.is_none();
        // A missing static address is only an error if Berth should have assigned it. It is no
        // error if the claim was declared after the pod started, or if the claim template lets
        // extra pods have dynamic addresses.
        let mut is_error = is_dynamic && annotated.is_none();
        let remedy = match (wanted, existing) {
            (Wanted::Slot(template), _) => {
                is_error &= template.overflow == Overflow::Wait;
                if self
                    .current_claim()
                    .and_then(|claim| claim.name.template())
                    .as_ref()
                    == Some(&template.name)
                {
                    return None;
                } else if self.slots.has_one_for(template, &self.pod.named) {
                    format!("a slot is free, so {}", self.restart_advice())
                } else if is_error {
                    format!(
                        "no slot is free, so raise the template's slots, then {}",
                        self.restart_advice()
                    )
                } else {
                    return None;
                }
            }
            (_, Some(claim)) => {
                is_error &=
                    claim.id.revision().0 < row.generation.0 && matches!(wanted, Wanted::Key(_));
                let first = match claim.state {
                    ClaimState::Bound { .. } => format!(
                        "end the pod that has it (see `berthctl claim show {}`), then ",
                        claim.name
                    ),
                    ClaimState::Held { .. } => String::new(),
                };
                format!(
                    "to get {}, {first}{}",
                    joined(&claim.addresses, " and "),
                    self.restart_advice()
                )
            }
            _ if annotated.is_some_and(|all| !all.are_met_by(&row.addresses)) => return None,
            (Wanted::Key(key), None) if annotated.is_none() => match self.request.asked.policy {
                Part::Open => format!(
                    "run {}, then {}",
                    self.create_claim_command(&format!("key={key}")),
                    self.restart_advice()
                ),
                _ => self.restart_advice(),
            },
            (Wanted::Owned(_), None) => return None,
            _ if !is_dynamic => return None,
            (Wanted::Key(_), None) => self.restart_advice(),
            (Wanted::Own, None) if self.vswitch().is_some() => self.restart_advice(),
            (Wanted::Own, None) => {
                let own = ClaimName::of_sandbox(&row.key, &row.pod, self.ledger.version());
                let keep = format!(
                    "run {} to make its current address static",
                    self.create_claim_command(&own.identity.to_string())
                );
                match source {
                    // If a PodNetworking rule asks for the static address, suggest restarting the
                    // pod first. A claim created by hand would not follow later changes to the
                    // rule.
                    Source::Rule(_) => format!("{}, or {keep}", self.restart_advice()),
                    _ => keep,
                }
            }
        };
        let actual = match self.current_claim() {
            Some(claim) => format!("has that of claim {}", claim.name),
            None => "has a dynamic one".to_owned(),
        };
        let (_, text) = difference(source, "a static address", &actual, &remedy);
        let reason = if is_error {
            Reason::NoStaticAddress
        } else {
            Reason::AddressDiffers
        };
        Some((reason, text))
    }

    /// Reports a pod that asks for an address from a shared claim or a claim template, but does not
    /// get it. The pod already has a claim of its own, which takes precedence.
    fn overridden(&self) -> Option<Difference> {
        let own = self
            .current_claim()
            .filter(|claim| claim.name.pod().is_some())?;
        let asked = &self.request.asked;
        let source = match &asked.shared {
            Part::Set(Wanted::Key(_), source) if asked.addresses.get().is_none() => source,
            Part::Set(Wanted::Slot(template), source)
                if own.first_add_wall_ms > 0
                    && self.slots.has_one_for(template, &self.pod.named) =>
            {
                source
            }
            _ => return None,
        };
        let actual = format!("its own claim {} comes first", own.name);
        Some(difference(
            source,
            "another static address",
            &actual,
            &self.change_claim(&format!("delete {}", own.name)),
        ))
    }

    fn addresses(&self) -> Option<Difference> {
        let Part::Set(wanted, source) = &self.request.addresses else {
            return None;
        };
        if wanted.are_met_by(&self.running.row.addresses) || self.has_overflowed(source) {
            return None;
        }
        let remedy = match self.lasting_claim() {
            Some(claim) => self.move_advice(claim, source, &self.move_flags(wanted)),
            None => self.restart_advice(),
        };
        Some(self.misplaced(source, ADDRESS_ANNOTATION, &wanted.to_string(), &remedy))
    }

    fn vswitch(&self) -> Option<Difference> {
        let Part::Set(wanted, source) = &self.request.vswitches else {
            return None;
        };
        let Running { row, rows } = self.running;
        // A vSwitch request that names no interface applies only to the pod's first interface. It
        // also counts as met if any other interface is in that vSwitch. The pod's other networks
        // may name their own vSwitches.
        let is_exact = matches!(source, Source::Annotation(annotation) if annotation.is_exact);
        let is_anothers =
            !self.running.is_first() || rows.iter().any(|other| wanted.contains(&other.vswitch));
        if wanted.contains(&row.vswitch) || !is_exact && is_anothers || self.has_overflowed(source)
        {
            return None;
        }
        let node = self.ledger.node(row.node)?;
        let choice = wanted.iter().filter_map(|id| self.ledger.vswitch(*id));
        let nearest = choice.min_by_key(|vswitch| !node.is_in_zone_of(vswitch))?;
        let remedy = match self.lasting_claim() {
            Some(claim) => self.move_advice(claim, source, &format!("--vswitch {}", nearest.name)),
            None if self.request.template().is_some() => {
                "its claim template comes first, so remove the annotation".to_owned()
            }
            None => format!(
                "unless network {} names a vSwitch or subnet, which comes first, {}",
                row.key.network,
                self.restart_advice()
            ),
        };
        Some(self.misplaced(
            source,
            VSWITCH_ANNOTATION,
            &vswitch_names(wanted, self.ledger),
            &remedy,
        ))
    }

    fn groups(&self) -> Option<Difference> {
        let row = self.running.row;
        let eni = self.ledger.eni_named(row.node, row.eni.as_ref()?)?;
        let (wanted, source) = match &self.request.groups {
            Part::Set(wanted, source) => (wanted.as_slice(), source.clone()),
            // If a rule names no security groups, its pods should have those of the pool. Only
            // check ENIs that have their own groups, because all other ENIs get the pool's groups
            // automatically.
            Part::Open if !eni.follows_pool() => {
                let node = self.ledger.node(row.node)?;
                let pool = self.ledger.node_pool(node.pool?)?;
                (
                    pool.groups_of(node),
                    Source::Rule(self.request.rule.as_ref()?.name.clone()),
                )
            }
            _ => return None,
        };
        (eni.security_groups != wanted && !self.has_overflowed(&source)).then(|| {
            let actual = format!("its ENI has {}", joined(&eni.security_groups, ", "));
            difference(
                &source,
                &format!("security groups {}", joined(wanted, ", ")),
                &actual,
                &self.restart_advice(),
            )
        })
    }

    fn policy(&self) -> Option<Difference> {
        // Compare with the policy in the pod's annotation if there is one, even if a claim template
        // overrides it. The annotation's author then learns that it has no effect.
        let asked = &self.request.asked.policy;
        let policy = asked.annotation().map_or(&self.request.policy, |_| asked);
        let Part::Set(wanted, source) = policy else {
            return None;
        };
        let word = policy_annotation_value(*wanted);
        if foreign_annotation(source).is_some() {
            return self
                .current_claim()
                .is_none()
                .then(|| self.misplaced(source, STATIC_ANNOTATION, &word, ""));
        }
        let slot = self
            .current_claim()
            .filter(|claim| claim.name.template().is_some() && asked.annotation().is_some());
        let claim = self
            .lasting_claim()
            .or(slot)
            .filter(|claim| claim.policy != *wanted && !claim.is_policy_assumed())?;
        let remedy = match (&claim.name.identity, wanted) {
            (ClaimIdentity::Slot { template, .. }, _) => {
                format!("change the policy of claim template {template}, or remove the annotation")
            }
            (ClaimIdentity::IpamClaim(_), _) => return None,
            (ClaimIdentity::Key(_), Policy::Delete | Policy::OnScaleDown) => {
                "successive pods share this claim, so ask for keep or a ttl".to_owned()
            }
            _ => format!(
                "run `berthctl claim extend {} --policy {word}`, or edit its IPClaim if it has one",
                claim.name
            ),
        };
        let actual = format!("its claim has {}", policy_annotation_value(claim.policy));
        Some(difference(
            source,
            &format!("release policy {word}"),
            &actual,
            &remedy,
        ))
    }

    /// Describes an interface that does not have what `source` requests. If the source is another
    /// IPAM plugin's annotation, suggests using Berth's annotation `known` instead.
    fn misplaced(&self, source: &Source, known: &str, wanted: &str, remedy: &str) -> Difference {
        let row = self.running.row;
        let interface = &row.key.interface;
        if let Some(annotation) = foreign_annotation(source) {
            let text = format!(
                "has the annotation {}, which had no effect on {interface}: use the annotation {known}: {} instead, or set \
                 \"peer_annotations\": true in the ipam section of network {}",
                annotation.name, annotation.value, row.key.network
            );
            return (Reason::AnnotationIgnored, text);
        }
        let actual = format!(
            "{interface} has {} of {}",
            joined(&row.addresses, " and "),
            vswitch_names(&[row.vswitch], self.ledger)
        );
        difference(source, wanted, &actual, remedy)
    }

    /// Returns true if the request comes from a claim template, but the pod got none of the
    /// template's static addresses. The template's settings then do not apply to the pod.
    fn has_overflowed(&self, source: &Source) -> bool {
        let own = self.current_claim().and_then(|claim| claim.name.template());
        matches!(source, Source::Template(template) if own.as_ref() != Some(&template.name))
    }

    fn current_claim(&self) -> Option<&Claim> {
        self.ledger
            .claim(self.running.row.claim?)
            .map(|claim| &**claim)
    }

    /// Returns the interface's claim, if a replacement pod would get the same claim.
    fn lasting_claim(&self) -> Option<&Claim> {
        self.request
            .existing
            .as_deref()
            .filter(|claim| self.running.row.claim == Some(claim.id))
    }

    fn restart_advice(&self) -> String {
        let pod = &self.pod.named;
        let again = if pod.fact.owner.is_empty() {
            ", and create the pod again"
        } else {
            ""
        };
        format!(
            "run `kubectl delete pod {} -n {}`{again}",
            pod.name, pod.namespace
        )
    }

    /// Returns the advice for giving the pod's claim another address. `flags` are the flags to
    /// suggest for `berthctl claim move`. `source` is the setting that requests the other address,
    /// such as an annotation.
    fn move_advice(&self, claim: &Claim, source: &Source, flags: &str) -> String {
        let restart = self.restart_advice();
        let is_declared = self.facts.is_declared(&claim.name);
        let follows = matches!(source, Source::Annotation(_)) && claim.follows_annotations();
        if claim.next.is_some()
            || follows && !is_declared
            || self.request.should_end_own_claim(self.ledger, self.facts)
        {
            restart
        } else if is_declared {
            format!(
                "edit its IPClaim to match, which gives its present address up, and then {restart}"
            )
        } else {
            format!(
                "run `berthctl claim move {} {flags}`, which gives its present address up, and then {restart}",
                claim.name
            )
        }
    }

    /// Returns the flags with which `berthctl claim move` requests these addresses.
    fn move_flags(&self, wanted: &Addresses) -> String {
        let (first, listed) = match wanted {
            Addresses::Exactly(all) => (all.first().copied(), joined(all, " --address ")),
            Addresses::Within(all) => (
                all.first().map(|range| range.first),
                joined(all, " --address "),
            ),
        };
        let vswitch = first.and_then(|at| self.ledger.vswitch_containing(at));
        let name = vswitch.map_or("NAME", |row| row.name.as_str());
        format!("--vswitch {name} --address {listed}")
    }

    /// Returns the advice for changing the pod's claim with `berthctl claim`.
    ///
    /// The advice is usually to scale the workload down first. A claim can be deleted only while no
    /// pod uses it, and a controller would replace a deleted pod at once.
    fn change_claim(&self, arguments: &str) -> String {
        if self.request.should_end_own_claim(self.ledger, self.facts) {
            return self.restart_advice();
        }
        format!(
            "stop the pod (scale its workload down), run `berthctl claim {arguments}`, which gives its present address up, and start it again"
        )
    }

    /// Returns the `berthctl` command that creates a claim for the pod, with the release policy
    /// that the pod requests.
    fn create_claim_command(&self, identity: &str) -> String {
        let pod = &self.pod.named;
        let vswitch = self.ledger.vswitch(self.running.row.vswitch);
        let policy = self
            .request
            .policy
            .get()
            .filter(|policy| **policy != Policy::Never);
        format!(
            "`berthctl claim create {}/{identity} --vswitch {}{}{}`",
            pod.namespace,
            vswitch.map_or("", |row| row.name.as_str()),
            policy.map_or_else(String::new, |policy| format!(
                " --policy {}",
                policy_annotation_value(*policy)
            )),
            cluster_flag(&pod.cluster)
        )
    }
}
