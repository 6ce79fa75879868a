//! Helps servers that have lost data to get their claims back. This module sends them the copy of
//! the claims and settings that is stored in Kubernetes. It also sends the generated IPClaims,
//! which may be newer than that copy.

use std::convert::Infallible;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::generated_claim;
use berth_conventions::rebuild::{CURRENT, PREVIOUS};
use berth_proto::v1::{
    CopyLedgerRequest, CopyLedgerResponse, GetRecoveryRequest, LedgerCopy, MergeCopyRequest,
    ShownClaim,
};
use kube::ResourceExt;
use kube::core::DynamicObject;
use tokio::time::timeout;

use super::apis::Apis;
use super::copy::{self, ANSWER_WITHIN, ASK_EVERY, Manifest};
use crate::resources::{Kind, Resources, created_wall_ms};
use crate::runner::{Runner, TaskError};

/// The limits for one message: how many bytes of the copy it carries, and how many claims. The
/// servers accept messages of up to 896 KiB.
const PIECE_BYTES: usize = 512 * 1024;
const CLAIMS_PER_MESSAGE: usize = 1_000;
/// How long the servers may take to merge the copy. After a timeout, the next attempt continues
/// where they stopped.
const MERGE_WITHIN: Duration = Duration::from_secs(120);

/// Sends the generated IPClaims whenever the servers begin a recovery. This task runs only in an
/// operator that keeps no copy of the ledger. In other operators, [`copy::keep`] sends them.
pub(super) async fn answer_recoveries(apis: &Apis, berth: &Client, runner: &Runner) -> Infallible {
    let task = runner.task("give the generated IPClaims to a recovery");
    let task = task.at_most_every(ASK_EVERY).every(ASK_EVERY);
    let round = async || -> Result<(), TaskError> {
        // Compare only during a recovery. During an upgrade, the leader may still run a release
        // that answers a comparison by encoding all claims.
        let now = berth.get_recovery(GetRecoveryRequest::default()).await?;
        if now.recovery.is_some_and(|last| last.closed_revision == 0) {
            send_if_wanted(apis, berth).await?;
        }
        Ok(())
    };
    task.run(round).await
}

pub(super) async fn send_if_wanted(apis: &Apis, berth: &Client) -> Result<(), TaskError> {
    let compared = compare(apis, berth).await?;
    if compared.is_wanted {
        send(apis, berth, compared.is_behind).await?;
    }
    Ok(())
}

/// Returns true if the ledger had lost no data when its claims were read at `read_revision`. Only
/// then does a missing claim count as deleted.
///
/// `newest_id` is the highest ID among the missing claims. A claim's ID is at least the revision
/// that created it, so an ID above the ledger's revision suggests that data was lost.
pub async fn was_ledger_complete(
    apis: &Apis,
    berth: &Client,
    read_revision: u64,
    newest_id: u64,
) -> Result<bool, TaskError> {
    let compared = compare(apis, berth).await?;
    if compared.is_behind || compared.is_wanted {
        return Ok(false);
    }
    if newest_id > compared.revision {
        // Offer the generated IPClaims. That makes the servers begin a recovery, unless the objects
        // are left over from an earlier installation.
        send(apis, berth, false).await?;
    }
    let now = berth.get_recovery(GetRecoveryRequest::default()).await?;
    let closed_revision = now.recovery.map(|last| last.closed_revision);
    Ok(now.revision >= read_revision
        && closed_revision.is_none_or(|closed| (1..=read_revision).contains(&closed)))
}

/// Asks the leader how the stored copy compares with the ledger.
async fn compare(apis: &Apis, berth: &Client) -> Result<CopyLedgerResponse, TaskError> {
    let request = CopyLedgerRequest {
        stored: Manifest::read(apis).await?.copy(CURRENT),
        cluster: apis.cluster.clone(),
        only_compare: true,
        ..CopyLedgerRequest::default()
    };
    let mut stream = berth.copy_ledger(request).await?;
    let first = timeout(ANSWER_WITHIN, stream.message()).await??;
    Ok(first.ok_or("the leader did not compare the copy")?)
}

/// Sends the generated IPClaims, and the copy if the ledger `is_behind` it. Returns when the
/// servers have merged them.
pub(super) async fn send(apis: &Apis, berth: &Client, is_behind: bool) -> Result<(), TaskError> {
    // An administrator who wants an older state removes the current copy while the servers are
    // stopped. So read the manifest only now, after the servers have answered.
    // `kubectl berth restore` keeps the removed copy as the previous one.
    let manifest = Manifest::read(apis).await?;
    let is_dismissed = apis.keeps_copy && manifest.copy(CURRENT).is_none();
    let copy = manifest.copy(if is_dismissed { PREVIOUS } else { CURRENT });
    let position = copy.as_ref().and_then(|copy| copy.position.as_ref());
    let copied_revision = position.map_or(0, |position| position.revision);
    let copy = copy.filter(|_| is_behind || is_dismissed);
    let mut messages = vec![MergeCopyRequest {
        cluster: apis.cluster.clone(),
        copy: copy.clone(),
        is_dismissed,
        ..MergeCopyRequest::default()
    }];
    if let Some(copy) = &copy {
        messages.extend(read_parts(apis, copy).await?);
    }
    if apis.has_objects && !is_dismissed {
        let objects = Resources::new(&apis.kubernetes, Kind::CLAIM).list().await?;
        let objects = objects.iter().flatten();
        let claims = objects.filter_map(|object| shown_claim(&apis.cluster, object));
        let newer = Vec::from_iter(claims.filter(|claim| claim.id > copied_revision));
        for claims in newer.chunks(CLAIMS_PER_MESSAGE) {
            messages.push(MergeCopyRequest {
                claims: claims.to_vec(),
                ..MergeCopyRequest::default()
            });
        }
    }
    berth.within(MERGE_WITHIN).merge_copy(messages).await?;
    Ok(())
}

/// Reads the copy's Secrets into messages. A missing Secret is skipped here, because the servers
/// verify each part and report the damage.
async fn read_parts(apis: &Apis, copy: &LedgerCopy) -> Result<Vec<MergeCopyRequest>, TaskError> {
    let mut messages = Vec::new();
    for number in 0..copy.digests.len() {
        let part = copy::part(apis, copy, number).await?.unwrap_or_default();
        messages.extend(part.chunks(PIECE_BYTES).map(|piece| MergeCopyRequest {
            part_number: number as u32,
            part: piece.to_vec().into(),
            ..MergeCopyRequest::default()
        }));
    }
    Ok(messages)
}

/// Returns the claim that a generated IPClaim shows. Returns `None` if the object is not generated,
/// or is being deleted. Also returns `None` for the claim of a template or virtual machine, because
/// the object does not contain such a claim's full name.
fn shown_claim(cluster: &str, object: &DynamicObject) -> Option<ShownClaim> {
    let id = generated_claim::id(&object.name_any())?;
    let spec = &object.data["spec"];
    let identity = match (spec["key"].as_str(), spec["interface"].as_str()) {
        (Some(key), _) => format!("key={key}"),
        (None, None | Some("eth0")) => spec["pod"].as_str()?.to_owned(),
        (None, Some(interface)) => format!("{}@{interface}", spec["pod"].as_str()?),
    };
    // A namespace's users can edit the spec, but only the operator writes the name and the status.
    let is_intact = object.name_any() == generated_claim::name(&identity, id)
        && object.labels().contains_key(generated_claim::LABEL)
        && object.metadata.deletion_timestamp.is_none();
    let addresses = object.data["status"]["addresses"].as_array()?.iter();
    let claim = ShownClaim {
        name: format!("{cluster}/{}/{identity}", object.namespace()?),
        id,
        addresses: Vec::from_iter(addresses.filter_map(|at| at.as_str().map(str::to_owned))),
        created_wall_ms: created_wall_ms(object),
    };
    is_intact.then_some(claim)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Promise: a generated IPClaim is offered under its claim's name. It is not offered if its
    /// spec was edited, or if the operator has not written its status.
    #[test]
    fn only_intact_objects_are_offered() {
        let shown = |name: &str, spec, addresses| {
            let object = json!({
                "metadata": {"name": name, "namespace": "shop", "labels": {generated_claim::LABEL: "true"}},
                "spec": spec,
                "status": {"addresses": addresses},
            });
            let object = serde_json::from_value(object).expect("an object");
            shown_claim("main", &object).map(|claim| claim.name)
        };
        let at = json!(["10.0.0.5"]);
        let pod = json!({"pod": "db-0", "interface": "eth0"});
        let second = json!({"pod": "db-0", "interface": "net1"});
        for (name, spec, claim) in [
            ("generated.db-0.7", &pod, "main/shop/db-0"),
            ("generated.db-0-net1.7", &second, "main/shop/db-0@net1"),
            (
                "generated.key-vip.7",
                &json!({"key": "vip"}),
                "main/shop/key=vip",
            ),
        ] {
            assert_eq!(
                shown(name, spec.clone(), at.clone()).as_deref(),
                Some(claim)
            );
        }
        assert_eq!(shown("generated.db-1.7", pod.clone(), at), None);
        assert_eq!(shown("generated.db-0.7", pod, json!(null)), None);
    }
}
