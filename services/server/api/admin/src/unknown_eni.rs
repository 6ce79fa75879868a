//! Handles the admin calls that adopt or delete an ENI which is missing from the ledger. Only an
//! administrator can decide whether such an ENI belongs to this cluster.

use super::{AdminService, view};
use berth_cloud::Call;
use berth_cloud::call::DescribeNetworkInterfaces;
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni, EniStatus};
use berth_cloud::id::EniId;
use berth_cloud::reply::Body;
use berth_domain::Ledger;
use berth_domain::command::{Command, NoteForeign};
use berth_domain::id::VSwitchId;
use berth_proto::v1;
use berthd_allocator::cloud::compare::{adoption, is_address_unused};
use berthd_api::grpc::decode::{self, invalid};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

fn refused(reason: impl Into<String>) -> Failure {
    invalid("eni", reason.into()).into()
}

async fn call(service: &AdminService, call: Call) -> Result<Body, Failure> {
    let answer = service.backend.cloud.call(call).await;
    answer.map_err(|why| Failure::Unavailable {
        reason: why.to_string(),
    })
}

/// Fetches an ENI from the cloud. Fails unless it has the tag that marks it as created by a Berth
/// cluster.
async fn describe(service: &AdminService, id: &str) -> Result<Eni, Failure> {
    let missing = || {
        refused(
            "the cloud has no ENI with this id and the tag berth-cluster; name one that `berthctl check --cloud` lists",
        )
    };
    let id = EniId::new(id).ok_or_else(missing)?;
    let filter = DescribeNetworkInterfaces {
        enis: vec![id.clone()],
        ..DescribeNetworkInterfaces::default()
    };
    let enis = match call(service, Call::DescribeNetworkInterfaces(filter)).await? {
        Body::Enis(page) => page.items,
        _ => Vec::new(),
    };
    let found = enis
        .into_iter()
        .find(|eni| eni.id == id && eni.tags.contains_key(TAG_CLUSTER));
    found.ok_or_else(missing)
}

pub(super) async fn adopt(
    service: &AdminService,
    caller: &Caller,
    request: v1::AdoptEniRequest,
) -> Result<v1::Eni, Failure> {
    let change = decode::change(request.change)?;
    let eni = describe(service, &request.eni).await?;
    let tagged = eni.id.clone();
    let command = service.read_ledger(false, move |ledger| {
        Ok::<_, String>((adoption(ledger, &eni)?, ledger.cloud_owner()))
    });
    let (command, owner) = command.await?.map_err(refused)?;
    let id = Some(command.id.clone());
    service
        .propose(caller, change, Command::RecoverEni(command))
        .await?;
    // Give the ENI this cluster's tag now. We cannot leave that to the periodic comparison with the
    // cloud, whose listing of ENIs may not include this one.
    let tags = tags_of_cluster(&owner);
    call(service, Call::TagResources { eni: tagged, tags }).await?;
    let row = service.read_ledger(false, move |ledger| {
        let row = ledger.enis().find(|row| row.id == id)?;
        Some(view::eni(ledger, row))
    });
    row.await?.ok_or_else(|| {
        refused("Berth has adopted the ENI, and deleted it since; see `berthctl history`")
    })
}

/// Checks that the ENI can safely be deleted, and returns its vSwitch. The error explains why it
/// must be kept.
fn check_unused(ledger: &Ledger, eni: &Eni) -> Result<VSwitchId, Failure> {
    if ledger.enis().any(|row| {
        row.id
            .as_ref()
            .is_some_and(|id| id.as_str() == eni.id.as_str())
    }) {
        return Err(refused(
            "this ENI is in the ledger, and Berth deletes it when it is no longer needed; see `berthctl eni list`",
        ));
    }
    if eni.status != EniStatus::Available {
        return Err(refused(
            "this ENI is not detached, so pods may use it; adopt it, or detach it in the cloud console first",
        ));
    }
    if ledger.is_recovering() {
        return Err(refused(
            "not all nodes have reported since the restore; see `berthctl recover status`",
        ));
    }
    if let Some(address) = eni.addresses().find(|at| !is_address_unused(ledger, *at)) {
        let user = ledger
            .claim_with(address)
            .map_or("a pod or node".into(), |claim| {
                format!("claim {}", claim.name)
            });
        return Err(refused(format!(
            "its address {address} belongs to {user}; run `berthctl eni adopt {}` instead",
            eni.id
        )));
    }
    let vswitch = ledger
        .vswitch_with_cloud_id(eni.vswitch.as_str())
        .ok_or_else(|| {
            refused(
                "this ENI is in none of this cluster's vSwitches; delete it in the cloud console",
            )
        })?;
    Ok(vswitch.id)
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeleteEniRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let eni = describe(service, &request.eni).await?;
    let gone = eni.addresses().collect();
    let id = eni.id.clone();
    let vswitch = service
        .read_ledger(false, move |ledger| check_unused(ledger, &eni))
        .await??;
    call(service, Call::DeleteNetworkInterface { eni: id }).await?;
    tracing::info!(
        eni = request.eni,
        "an administrator has deleted an ENI that was not in the ledger"
    );
    let freed = NoteForeign {
        vswitch,
        come: Vec::new(),
        gone,
    };
    service
        .propose_for_revision(caller, change, Command::NoteForeign(freed))
        .await
}
