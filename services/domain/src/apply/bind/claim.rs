//! Determines which claim an ADD uses, if any, and checks that the claim's previous pod is gone.

use super::Lending;
use crate::apply::{
    Context, create_claim, delete_claim, ending, invalid, migration, recovering, security_groups,
    session,
};
use crate::command::{Bind, BindClaim};
use crate::id::{
    AttachmentKey, ClaimId, ClaimIdentity, ClaimName, ClaimTemplateName, SecurityGroup,
};
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{Allocation, Change, Claim, ClaimState, ClaimTemplate, Migration, Policy};
use std::sync::Arc;

/// The claim that an ADD uses, if any, and how the ADD uses it. This is the result of validating
/// the request.
pub(super) enum ClaimUse {
    /// The addresses are dynamic, and belong to no claim.
    Dynamic,
    Existing(Arc<Claim>),
    /// The claim moves to another vSwitch, and gets the chosen addresses instead of its old ones.
    Elsewhere(Arc<Claim>),
    /// The sandbox is the target of a live migration, and shares the claim's addresses with the
    /// source sandbox.
    Standby(Arc<Claim>, Arc<Migration>),
    /// The ADD creates a new claim for the chosen addresses.
    New {
        name: ClaimName,
        policy: Policy,
        security_groups: Vec<SecurityGroup>,
    },
}

// === impl Wanted ===

impl ClaimUse {
    pub(super) fn id(&self, context: &Context) -> Option<ClaimId> {
        match self {
            Self::Dynamic => None,
            Self::Existing(claim) | Self::Elsewhere(claim) | Self::Standby(claim, _) => {
                Some(claim.id)
            }
            Self::New { .. } => Some(ClaimId(context.revision.0)),
        }
    }

    /// Returns true if the claim is moving to new addresses, and `before` is the allocation that
    /// has its old ones.
    pub(super) fn moves_claim_away_from(&self, before: &Allocation) -> bool {
        matches!(self, Self::Elsewhere(claim) if before.claim == Some(claim.id))
    }
}

/// Validates the claim that the ADD requests, and returns how the ADD uses it. If the claim's
/// previous sandbox is proven to be gone, its allocation is added to `ended`.
pub(super) fn resolve_claim_use(
    context: &Context,
    command: &Bind,
    lending: Lending,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<ClaimUse, Refusal> {
    let own = ClaimName::of_sandbox(&command.key, &command.pod, context.ledger.version());
    let stale_choice = || Refusal::Taken {
        address: command.addresses[0],
    };
    match &command.claim {
        BindClaim::None
            if !matches!(lending, Lending::Given { .. })
                && has_own_claim(context, command, &own) =>
        {
            Err(stale_choice())
        }
        BindClaim::None => Ok(ClaimUse::Dynamic),
        BindClaim::New { name, policy } => {
            check_identity(context, command, name, &own)?;
            create_claim::check_policy(name, *policy)?;
            create_claim::check_name(context, name).map_err(|refusal| match refusal {
                Refusal::AlreadyExists { .. } => stale_choice(),
                other => other,
            })?;
            Ok(ClaimUse::New {
                name: name.clone(),
                policy: *policy,
                security_groups: Vec::new(),
            })
        }
        BindClaim::Existing(id) => {
            let claim = context.ledger.claim(*id).ok_or_else(stale_choice)?;
            // `Existing` is valid only for a claim that is named after a pod. A claim of a template
            // or with a key needs `Slot` or `Key`, which state why the pod may use it. Retries do
            // not get this far.
            if claim.name.pod().is_none() {
                return Err(stale_choice());
            }
            if !claim
                .name
                .admits(&command.key, &command.pod, context.ledger.version())
            {
                return Err(wrong_claim_error(&claim.name, &own));
            }
            use_existing_claim(context, command, claim, ended)
        }
        BindClaim::Elsewhere(id) => {
            let claim = context.ledger.claim(*id);
            // Only a claim that is named after a pod can follow its pod to another vSwitch. Claims
            // of a template or with a key stay where they are.
            let moves = |claim: &&Arc<Claim>| {
                claim.name.pod().is_some() && claim.vswitch != command.vswitch
            };
            let claim = claim.filter(moves).ok_or_else(stale_choice)?;
            if !claim
                .name
                .admits(&command.key, &command.pod, context.ledger.version())
            {
                return Err(wrong_claim_error(&claim.name, &own));
            }
            let vswitch = &context.vswitch(command.vswitch)?.row;
            security_groups::validate_for_claim(vswitch, &claim.security_groups)?;
            // A cloud job may be moving the claim's old addresses. The ADD does not wait for it,
            // because the job cannot finish while its zone is down. This is safe, because the old
            // addresses cannot be reused until the job ends.
            legacy::check_not_moving(context.ledger, claim)?;
            check_previous_holder_gone(context, command, claim, ended)?;
            Ok(ClaimUse::Elsewhere(claim.clone()))
        }
        // A claim that is named after the pod takes precedence over other claims. If there is one,
        // the leader must choose again.
        BindClaim::Slot { .. } | BindClaim::Key { .. } | BindClaim::Owned { .. }
            if has_own_claim(context, command, &own) =>
        {
            Err(stale_choice())
        }
        BindClaim::Slot {
            template,
            number,
            workload,
        } => {
            let name = ClaimTemplateName {
                cluster: own.cluster,
                namespace: own.namespace,
                name: template.clone(),
            };
            let row = context.ledger.claim_template(&name);
            let fits = |row: &&Arc<ClaimTemplate>| {
                row.workload == *workload
                    && *number < row.slots
                    && row.permits(&command.addresses)
                    && row.vswitch == command.vswitch
            };
            let row = row.filter(fits).ok_or_else(stale_choice)?;
            let new = ClaimUse::New {
                name: name.slot(*number),
                policy: row.policy,
                security_groups: row.security_groups.clone(),
            };
            use_or_create_shared_claim(context, command, new, ended)
        }
        BindClaim::Key { key, policy } => {
            let name = ClaimName {
                identity: ClaimIdentity::Key(key.clone()),
                ..own
            };
            create_claim::check_policy(&name, *policy)?;
            let new = ClaimUse::New {
                name,
                policy: *policy,
                security_groups: Vec::new(),
            };
            use_or_create_shared_claim(context, command, new, ended)
        }
        BindClaim::Owned { name, policy } => {
            if !name.has_owner()
                || !name.admits(&command.key, &command.pod, context.ledger.version())
            {
                return Err(wrong_claim_error(name, &own));
            }
            create_claim::check_policy(name, *policy)?;
            let new = ClaimUse::New {
                name: name.clone(),
                policy: *policy,
                security_groups: Vec::new(),
            };
            use_or_create_shared_claim(context, command, new, ended)
        }
        BindClaim::Standby {
            claim,
            vm,
            instance,
            source,
        } => {
            let claim = context.ledger.claim(*claim).ok_or_else(stale_choice)?;
            let begun = migration::begin(context, command, claim, source, vm, instance, ended)?;
            Ok(ClaimUse::Standby(claim.clone(), begun))
        }
    }
}

/// Checks that an existing claim has exactly the chosen addresses, and that its previous pod is
/// gone.
fn use_existing_claim(
    context: &Context,
    command: &Bind,
    claim: &Arc<Claim>,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<ClaimUse, Refusal> {
    if claim.vswitch != command.vswitch || claim.addresses != command.addresses {
        return Err(Refusal::Taken {
            address: command.addresses[0],
        });
    }
    check_previous_holder_gone(context, command, claim, ended)?;
    migration::check_next_holder(context, command, claim, ended)?;
    Ok(ClaimUse::Existing(claim.clone()))
}

/// Handles a claim that different pods use one after another, such as a claim of a template or with
/// a key. `new` describes the claim as it would be created. If a claim with that name exists, it is
/// used instead.
fn use_or_create_shared_claim(
    context: &Context,
    command: &Bind,
    new: ClaimUse,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<ClaimUse, Refusal> {
    let known = match &new {
        ClaimUse::New { name, .. } => context.ledger.claim_named(name),
        _ => None,
    };
    match known {
        Some(claim) => use_existing_claim(context, command, claim, ended),
        None => Ok(new),
    }
}

/// Returns true if a claim named after this pod interface exists, and does not belong to another
/// network.
fn has_own_claim(context: &Context, command: &Bind, own: &ClaimName) -> bool {
    let key = &command.key;
    let is_positional = key.is_of_cluster_network()
        || legacy::ties_claims_to_interface_names(context.ledger.version());
    context.ledger.claim_named(own).is_some_and(|claim| {
        is_positional
            || claim.vswitch == command.vswitch
                && claim
                    .network()
                    .is_none_or(|network| *network == key.network)
                && !claim.is_bound_to_sibling_interface(key)
    })
}

/// Checks that a new claim is named after the requesting pod, so that a static address never goes
/// to another pod (invariant A3).
fn check_identity(
    context: &Context,
    command: &Bind,
    name: &ClaimName,
    own: &ClaimName,
) -> Result<(), Refusal> {
    let version = context.ledger.version();
    let is_secondary = matches!(name.identity, ClaimIdentity::Interface(_))
        && !legacy::ties_claims_to_interface_names(version);
    if name == own || is_secondary && name.admits(&command.key, &command.pod, version) {
        Ok(())
    } else {
        Err(wrong_claim_error(name, own))
    }
}

fn wrong_claim_error(name: &ClaimName, own: &ClaimName) -> Refusal {
    let reason = format!("the pod cannot use claim {name}; it can only use claim {own}");
    invalid("claim", reason)
}

/// Checks that the claim's previous pod can no longer use the addresses. Each of these counts as
/// proof:
/// - The previous pod's DEL has arrived, and the waiting period after it has passed.
/// - This ADD is for a newer sandbox of the same pod on the same node.
/// - This ADD comes from the previous pod's node, after a reboot at the same IP address.
/// - The session of that node has expired, so the node has blocked the address.
///
/// If the previous allocation still exists, it is added to `ended`.
fn check_previous_holder_gone(
    context: &Context,
    command: &Bind,
    claim: &Claim,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<(), Refusal> {
    let held_by = |holder: String| Refusal::HeldByLiveHolder {
        claim: claim.name.clone(),
        holder,
        settled_at_ms: None,
    };
    if let Some(other) = recovering::other_user(context, &claim.addresses, None) {
        return Err(held_by(other));
    }
    let key: &Arc<AttachmentKey> = match &claim.state {
        ClaimState::Held { settled_at_ms, .. } if *settled_at_ms <= context.now_ms => return Ok(()),
        ClaimState::Held { settled_at_ms, .. } => {
            return Err(Refusal::HeldByLiveHolder {
                claim: claim.name.clone(),
                holder: "a pod that was just deleted, whose network interface may still exist"
                    .into(),
                settled_at_ms: Some(*settled_at_ms),
            });
        }
        ClaimState::Bound { key, .. } => key,
    };
    if ended.iter().any(|before| before.key == *key) {
        return Ok(());
    }
    // An imported sandbox may have no boot ID. In that case, a different boot ID does not prove a
    // reboot.
    let has_boot = |holder: &Allocation| {
        !holder.boot.as_str().is_empty() || legacy::trusts_empty_boot_of_holder(context.ledger)
    };
    match context.ledger.allocation(key) {
        Some(holder)
            if holder.node == command.node
                && holder.boot != command.boot
                && has_boot(holder)
                && !session::may_run_beside(context, holder, &command.boot) =>
        {
            ended.push(holder.clone());
            Ok(())
        }
        Some(holder) if session::is_fenced_by_expiry(context, holder) => {
            ended.push(holder.clone());
            Ok(())
        }
        holder => Err(held_by(describe_sandbox(
            context,
            key,
            holder.map(|holder| &**holder),
        ))),
    }
}

fn describe_sandbox(context: &Context, key: &AttachmentKey, holder: Option<&Allocation>) -> String {
    let node = holder.and_then(|holder| context.ledger.node(holder.node));
    match node {
        Some(node) => format!("sandbox {} on node {}", key.container, node.name),
        None => format!("sandbox {}", key.container),
    }
}

/// Adds the change that creates the claim, or binds it to the new allocation. If the claim moves to
/// new addresses, its old ones are released.
pub(super) fn bind(
    context: &Context,
    changes: &mut Vec<Change>,
    allocation: &Allocation,
    wanted: &ClaimUse,
) {
    let state = ClaimState::Bound {
        key: allocation.key.clone(),
        generation: allocation.generation,
        node: allocation.node,
    };
    match wanted {
        ClaimUse::Dynamic => {}
        ClaimUse::Existing(claim) => {
            let goes_on =
                migration::migration_continues(context, claim, &allocation.pod, allocation.node);
            let after = Claim {
                state,
                generation: allocation.generation,
                migration: claim.migration.clone().filter(|_| goes_on),
                last_use: create_claim::last_use(context, &claim.name, allocation),
                ..(**claim).clone()
            };
            changes.push(ending::claim_change(claim, after));
        }
        ClaimUse::Standby(claim, migration) => {
            let after = Claim {
                migration: Some(migration.clone()),
                ..(**claim).clone()
            };
            changes.push(ending::claim_change(claim, after));
        }
        ClaimUse::Elsewhere(claim) => {
            if let ClaimState::Held { .. } = claim.state {
                delete_claim::cool(context, changes, claim);
            }
            let after = Claim {
                vswitch: allocation.vswitch,
                addresses: allocation.addresses.clone(),
                state,
                generation: allocation.generation,
                lost: None,
                last_use: create_claim::last_use(context, &claim.name, allocation),
                ..(**claim).clone()
            };
            changes.push(ending::claim_change(claim, after));
        }
        ClaimUse::New {
            name,
            policy,
            security_groups,
        } => changes.push(create_claim::claim_creation(Claim {
            id: ClaimId(context.revision.0),
            name: name.clone(),
            vswitch: allocation.vswitch,
            addresses: allocation.addresses.clone(),
            policy: *policy,
            description: None,
            security_groups: security_groups.clone(),
            state,
            generation: allocation.generation,
            lost: None,
            migration: None,
            last_use: create_claim::last_use(context, name, allocation),
            handover: 0,
            is_explicit: false,
            first_add_wall_ms: if legacy::omits_time_of_first_add(context.ledger) {
                0
            } else {
                context.wall_ms
            },
            life_cycle: None,
            egress: None,
            next: None,
        })),
    }
}
