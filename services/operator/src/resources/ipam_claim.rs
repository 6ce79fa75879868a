//! Writes the status of IPAMClaim objects. The operator reports these objects to the servers, which
//! create and delete the corresponding claims in Berth themselves. This module only writes the
//! results back. It does not touch IPAMClaims that another IPAM plugin serves.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;

use berth_address::parse;
use berth_client::Client;
use berth_proto::v1::{Claim, GetVSwitchRequest, ListClaimsRequest, ListTroublesRequest, Trouble};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::{Value, json};

use super::{Context, DEBOUNCE, Kind, Resources};
use crate::failure::{CONFLICT, Failure, NOT_FOUND};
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
type Outcomes = HashMap<(String, String), Outcome>;

/// Runs forever, updating the status of the IPAMClaims that Berth serves.
pub(super) async fn run(context: &Context<'_>) -> Infallible {
    let resources = Resources::new(context.kubernetes, Kind::IPAM_CLAIM);
    let cache = resources.cache(context.runner, None);
    let round = async || -> Result<(), TaskError> {
        // Ignore a failed list here. The `Follower` that reports IPAMClaims to the servers handles
        // that error.
        let objects = cache.list().await.unwrap_or_default();
        if !objects.is_empty() {
            let outcomes = outcomes(context, &objects).await?;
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
    objects: Vec<DynamicObject>,
    outcomes: &Outcomes,
) -> Result<(), Failure> {
    let mut written = Ok(());
    for mut object in objects {
        let name = (object.namespace().unwrap_or_default(), object.name_any());
        let Some(outcome) = outcomes.get(&name) else {
            continue;
        };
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
    objects: &[DynamicObject],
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
            (trouble.namespace.clone(), trouble.name.clone()),
            Outcome::Refused(trouble.into()),
        )
    };
    let mut outcomes: Outcomes = troubles.map(refused).collect();
    let mut cidrs = HashMap::new();
    for namespace in BTreeSet::from_iter(objects.iter().filter_map(ResourceExt::namespace)) {
        let prefix = format!("{}/{namespace}/ipamclaim=", context.cluster);
        for claim in claims(berth, &namespace).await? {
            let Some(name) = claim.name.strip_prefix(&prefix) else {
                continue;
            };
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
            outcomes.insert((namespace.clone(), name.to_owned()), outcome);
        }
    }
    Ok(outcomes)
}

async fn claims(berth: &Client, namespace: &str) -> Result<Vec<Claim>, berth_client::Error> {
    let request = ListClaimsRequest {
        namespace: namespace.to_owned(),
        ..ListClaimsRequest::default()
    };
    Ok(berth.list_all(request).await?.items)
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
    match trouble {
        "SubnetFull" | "AddressesCooling" => "SubnetExhausted",
        "AddressInUse" => "IPAddressConflict",
        _ => "InternalError",
    }
}
