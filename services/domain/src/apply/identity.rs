//! Revokes identities and certificates, and records which certificate a node uses, so that the
//! node's removal can revoke it.

use super::{Context, Decided, Decision};
use crate::command::{SetNodeCertificate, SetRevoked};
use crate::id::{NodeName, Principal};
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Identity, Revocation};
use std::sync::Arc;

/// The maximum number of revocations that commands can add to one identity, so that its row fits
/// into one chunk of a snapshot.
const REVOCATIONS_MAX: usize = 256;
/// Each removal of a node also cleans up the expired revocations of up to this many other
/// identities. A removal adds at most one revocation, so expired ones do not pile up.
const FORGOTTEN_MAX: usize = 8;

pub(super) fn set_revoked(context: &Context, command: &SetRevoked) -> Decided {
    let is_whole = command.serial.as_str().is_empty();
    let revocation = Revocation {
        serial: command.serial.clone(),
        valid_before_ms: if is_whole { Revocation::ALL } else { 0 },
        expires_at_ms: None,
    };
    let mut row = row(context, &command.identity);
    let count = row.revocations.len();
    if !command.revoked {
        row.revocations.retain(|existing| {
            if is_whole {
                existing.valid_before_ms == 0
            } else {
                existing.serial != command.serial
            }
        });
        if row.revocations.len() == count {
            let name = format!("{} {}", command.identity, command.serial);
            return Err(Refusal::NotFound {
                what: "revocation of",
                name: name.trim_end().into(),
            });
        }
    } else if !row.revocations.contains(&revocation) {
        if is_whole {
            check_no_member(context, &command.identity)?;
        } else if count >= REVOCATIONS_MAX {
            let reason = format!(
                "at most {REVOCATIONS_MAX} certificates of one identity can be revoked; run `berthctl identity restore --serial` for \
                 expired ones, or revoke the whole identity"
            );
            return Err(super::invalid("serial", reason));
        }
        row.revocations.push(revocation);
    }
    Ok(decision(context, row))
}

fn check_no_member(context: &Context, identity: &Principal) -> Result<(), Refusal> {
    let name = identity.as_str().strip_prefix("member/");
    let mut members = context.ledger.members();
    match members.find(|member| name.is_some_and(|name| member.name.matches_lenient(name))) {
        None => Ok(()),
        Some(member) => Err(Refusal::InUse {
            what: "identity",
            name: identity.to_string(),
            by: format!(
                "it belongs to a server that is still a member of the cluster; first run `berthctl member remove {}`",
                member.name
            ),
        }),
    }
}

pub(super) fn set_node_certificate(context: &Context, command: &SetNodeCertificate) -> Decided {
    let Some(name) = Identity::name_of_node(&context.node(command.node)?.row.name) else {
        return Ok(Decision::nothing(Outcome::Done));
    };
    let row = Identity {
        certificate: command.certificate.clone(),
        ..row(context, &name)
    };
    Ok(decision(context, row))
}

/// Adds the changes that revoke a removed node's certificate. Also deletes some expired
/// revocations.
pub(super) fn revoke_node_certificate(
    context: &Context,
    changes: &mut Vec<Change>,
    node: &NodeName,
) {
    let Some(name) = Identity::name_of_node(node) else {
        return;
    };
    let mut own = row(context, &name);
    let Some(certificate) = own.certificate.take() else {
        return;
    };
    let is_expired = |revocation: &Revocation| {
        revocation
            .expires_at_ms
            .is_some_and(|at| at <= context.now_ms)
    };
    own.revocations.push(certificate.revocation(context.now_ms));
    let others = context
        .ledger
        .identities()
        .values()
        .filter(|row| row.name != name && row.revocations.iter().any(is_expired))
        .take(FORGOTTEN_MAX)
        .map(|row| (**row).clone());
    for mut row in others.chain([own]) {
        row.revocations.retain(|revocation| !is_expired(revocation));
        changes.extend(change(context, row));
    }
}

fn row(context: &Context, name: &Principal) -> Identity {
    let known = context.ledger.identities().get(name);
    let empty = || Identity {
        name: name.clone(),
        certificate: None,
        revocations: Vec::new(),
    };
    known.map_or_else(empty, |row| (**row).clone())
}

/// Returns the change that stores the identity's row, or deletes it if it is empty. Returns `None`
/// if the ledger already matches.
fn change(context: &Context, row: Identity) -> Option<Change> {
    let name = row.name.clone();
    let before = context.ledger.identities().get(&name).cloned();
    let is_empty = row.certificate.is_none() && row.revocations.is_empty();
    let after = (!is_empty).then(|| Arc::new(row));
    (before != after).then_some(Change::Identity {
        name,
        before,
        after,
    })
}

fn decision(context: &Context, row: Identity) -> Decision {
    Decision {
        changes: Vec::from_iter(change(context, row)),
        outcome: Outcome::Done,
    }
}

#[cfg(test)]
mod tests;
