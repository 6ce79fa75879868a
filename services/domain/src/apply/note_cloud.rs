//! Records information about the cloud that later leaders need, such as a node's usable ENI
//! capacity or an ENI's security groups.

use super::{Context, Decided, Decision, edit_node, recovering, security_groups};
use crate::command::NoteCloud;
use crate::id::{EniNumber, NodeId, SecurityGroup};
use crate::outcome::Refusal;
use crate::row::{Change, Cluster, Eni, NO_NODE, Room};
use std::sync::Arc;

/// The maximum number of pods that an error message lists.
const PODS_LISTED_MAX: usize = 20;

type Changed = Result<Option<Change>, Refusal>;

pub(super) fn decide(context: &Context, command: &NoteCloud) -> Decided {
    let before = context.ledger.cluster_row();
    let cluster = |after: Cluster| (after != before).then_some(Change::Cluster { before, after });
    let change = match command {
        NoteCloud::Identify if before.uid != 0 => None,
        NoteCloud::Identify => cluster(Cluster {
            uid: context.nonce(),
            ..before
        }),
        NoteCloud::Usable { node, room } => usable(context, *node, *room)?,
        NoteCloud::Groups {
            eni,
            security_groups,
        } => groups(context, *eni, security_groups)?,
        NoteCloud::Release => {
            check_unused(context)?;
            cluster(Cluster {
                is_released: true,
                ..before
            })
        }
        NoteCloud::TakeOver => cluster(Cluster {
            took_over_in: context.ledger.recovery().map(|row| row.began),
            ..before
        }),
        NoteCloud::Resume => cluster(Cluster {
            is_released: false,
            ..before
        }),
    };
    Ok(Decision::done(change))
}

fn usable(context: &Context, id: NodeId, usable: Option<Room>) -> Changed {
    let before = &context.node(id)?.row;
    Ok(edit_node(before, |node| node.usable = usable))
}

fn groups(context: &Context, number: EniNumber, groups: &[SecurityGroup]) -> Changed {
    let before = context
        .ledger
        .eni(number)
        .ok_or_else(|| Refusal::NotFound {
            what: "ENI",
            name: number.to_string(),
        })?;
    let security_groups = security_groups::sorted(groups)?;
    Ok(
        (before.security_groups != security_groups).then(|| Change::Eni {
            number,
            before: Some(Arc::clone(before)),
            after: Some(Arc::new(Eni {
                security_groups,
                ..(**before).clone()
            })),
        }),
    )
}

fn check_unused(context: &Context) -> Result<(), Refusal> {
    recovering::check_not_recovering(context)?;
    recovering::check_may_change_eni(context, NO_NODE, None)?;
    let pods = context.ledger.pods_on_enis();
    if pods.is_empty() {
        return Ok(());
    }
    Err(Refusal::InUse {
        what: "cluster",
        name: context.ledger.cluster().to_string(),
        by: format!(
            "{} pod(s) use its ENIs, among them {}; drain their nodes first",
            pods.len(),
            pods[..pods.len().min(PODS_LISTED_MAX)].join(", ")
        ),
    })
}
