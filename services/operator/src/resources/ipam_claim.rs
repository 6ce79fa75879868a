//! Writes the status of IPAMClaim objects. The operator reports these objects to the servers, which
//! create and delete the corresponding claims in Berth themselves. This module only writes the
//! results back. It does not touch IPAMClaims that another IPAM plugin serves.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use berth_address::parse;
use berth_conventions::reason::Reason;
use berth_proto::v1::{Claim, GetVSwitchRequest, ListTroublesRequest, Trouble};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::claim::changes;
use super::compact::CompactObject;
use super::spec::Versions;
use super::{Context, DEBOUNCE, Kind, Resources};
use crate::cache::{Cached, Store};
use crate::failure::{CONFLICT, Failure, NOT_FOUND};
use crate::key::Key;
use crate::runner::TaskError;

/// The type of the status condition. The type and its reasons match those that OVN-Kubernetes
/// writes.
const CONDITION: &str = "IPsAllocated";

/// The servers' result for one IPAMClaim.
enum Outcome {
    /// The claim has addresses. The fields are the addresses with their prefix lengths, and the
    /// name of the pod that uses them.
    Allocated(Vec<String>, String),
    Refused(Box<Trouble>),
}

/// Maps the namespace and name of each IPAMClaim to its result.
type Outcomes = HashMap<Key, Outcome>;

/// Runs forever, updating the status of the IPAMClaims that Berth serves.
pub(super) async fn run(context: &Context<'_>) -> Infallible {
    let resources = Resources::new(context.kubernetes, Kind::IPAM_CLAIM);
    let cache = resources.cache(context.runner, Vec::new());
    let mut claims = Versions::default();
    let round = async || -> Result<(), TaskError> {
        // Ignore a failed list here. The `Follower` that reports IPAMClaims to the servers handles
        // that error.
        let objects = cache.store().await.map(Store::state).unwrap_or_default();
        let last = std::mem::take(&mut claims);
        if !objects.is_empty() {
            let keep = |claim: Claim| Some((object_key(context.cluster, &claim)?, Box::new(claim)));
            claims = changes::update(context.berth, last, keep).await?;
            let outcomes = outcomes(context, &claims).await?;
            write(&resources, objects, &outcomes).await?;
        }
        Ok(())
    };
    let task = context.runner.task("update the status of IPAMClaims");
    task.on(cache.changes())
        .every(context.resync)
        .at_most_every(DEBOUNCE)
        .run(round)
        .await
}

async fn write(
    resources: &Resources,
    objects: Vec<Arc<CompactObject>>,
    outcomes: &Outcomes,
) -> Result<(), Failure> {
    let mut written = Ok(());
    for object in objects {
        let Some(outcome) = outcomes.get(&object.key()) else {
            continue;
        };
        let mut object = object.expand();
        let status = status(&object.data["status"], outcome, Time(Timestamp::now()));
        if let Err(failure) = resources.set_status(&mut object, status).await
            && !failure.has_status(CONFLICT)
            && !failure.has_status(NOT_FOUND)
        {
            written = Err(failure);
        }
    }
    written
}

async fn outcomes(
    context: &Context<'_>,
    claims: &Versions<(Key, Box<Claim>)>,
) -> Result<Outcomes, berth_client::Error> {
    let berth = context.berth;
    let cluster = context.cluster.to_owned();
    let troubles = berth
        .list_troubles(ListTroublesRequest { cluster })
        .await?
        .troubles
        .into_iter()
        .filter(|trouble| trouble.kind == Kind::IPAM_CLAIM.name);
    let refused = |trouble: Trouble| {
        (
            Key::new(&trouble.namespace, &trouble.name),
            Outcome::Refused(trouble.into()),
        )
    };
    let mut outcomes: Outcomes = troubles.map(refused).collect();
    let mut cidrs = HashMap::new();
    for (key, claim) in claims.rows.values() {
        if !cidrs.contains_key(&claim.vswitch) {
            let request = GetVSwitchRequest {
                name: claim.vswitch.clone(),
                ..GetVSwitchRequest::default()
            };
            let row = berth.get_vswitch(request).await?;
            cidrs.insert(claim.vswitch.clone(), [row.ipv4_cidr, row.ipv6_cidr]);
        }
        let ips = claim
            .addresses
            .iter()
            .filter_map(|address| with_prefix(address, &cidrs[&claim.vswitch]));
        let outcome = Outcome::Allocated(ips.collect(), claim.holder_pod.clone());
        outcomes.insert(key.clone(), outcome);
    }
    Ok(outcomes)
}

/// Returns the key of the IPAMClaim for which the servers created `claim`. Returns `None` if the
/// claim has another origin, or belongs to another cluster.
fn object_key(cluster: &str, claim: &Claim) -> Option<Key> {
    let prefix = format!("{cluster}/{}/ipamclaim=", claim.namespace);
    Some(Key::new(
        &claim.namespace,
        claim.name.strip_prefix(&prefix)?,
    ))
}

fn with_prefix(address: &str, cidrs: &[String; 2]) -> Option<String> {
    let subnet = parse::network(&cidrs[usize::from(address.contains(':'))]).ok()?;
    Some(format!("{address}/{}", subnet.prefix_len()))
}

/// Builds an IPAMClaim's new status, and preserves conditions of other types. If the servers
/// refused the claim, `status.ips` is left unchanged, because an IPAMClaim also uses that field to
/// request specific addresses.
fn status(before: &Value, outcome: &Outcome, now: Time) -> Value {
    let mut status = json!({"ips": before.get("ips").cloned().unwrap_or_else(|| json!([]))});
    let (condition_status, reason, message) = match outcome {
        Outcome::Allocated(ips, pod) => {
            status["ips"] = json!(ips);
            if !pod.is_empty() {
                status["ownerPod"] = json!({"name": pod});
            }
            (
                "True",
                "SuccessfulAllocation",
                "Berth keeps these addresses until the claim is deleted",
            )
        }
        Outcome::Refused(trouble) => ("False", reason(&trouble.reason), trouble.message.as_str()),
    };
    let conditions = before["conditions"].as_array().into_iter().flatten();
    let (own, mut conditions): (Vec<&Value>, Vec<&Value>) =
        conditions.partition(|condition| condition["type"] == CONDITION);
    let last = own
        .first()
        .filter(|last| last["status"] == condition_status);
    let since = last.map_or_else(|| json!(now), |last| last["lastTransitionTime"].clone());
    let own = json!({"type": CONDITION, "status": condition_status, "reason": reason, "message": message, "lastTransitionTime": since});
    conditions.push(&own);
    status["conditions"] = json!(conditions);
    status
}

fn reason(trouble: &str) -> &'static str {
    match Reason::named(trouble) {
        Reason::SubnetFull | Reason::AddressesCooling => "SubnetExhausted",
        Reason::AddressInUse => "IPAddressConflict",
        _ => "InternalError",
    }
}
