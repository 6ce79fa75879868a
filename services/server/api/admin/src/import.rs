//! Handles the admin call that records the addresses which a running pod got from another IPAM
//! plugin.

use super::AdminService;
use berth_domain::command::{Adopt, Command};
use berth_domain::id::NodeName;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn adopt(
    service: &AdminService,
    caller: &Caller,
    request: v1::AdoptAllocationRequest,
) -> Result<v1::AdoptAllocationResponse, Failure> {
    let mut command = Adopt {
        boot: None,
        key: decode::attachment_or_default(request.attachment)?.into(),
        node: name("node", &request.node, NodeName::parse_lenient)?,
        pod: decode::pod(request.pod)?,
        addresses: decode::addresses("addresses", &request.addresses)?,
    };
    command.addresses.sort();
    if command.pod.name.as_str().is_empty() || command.pod.uid.as_str().is_empty() {
        let reason =
            "needs both a name and a uid; without them its addresses could never be released";
        return Err(invalid("pod", reason).into());
    }
    let change = decode::change(request.change)?;
    let (revision, _) = service
        .propose(caller, change, Command::Adopt(command))
        .await?;
    Ok(v1::AdoptAllocationResponse {
        revision: revision.0,
    })
}
