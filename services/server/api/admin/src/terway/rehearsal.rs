//! Prepares the dry run of an import from Terway. Before the real import, berthctl will create some
//! vSwitches, pools, nodes and rules. This module adds them to a copy of the ledger, so that the
//! dry run can use them.

use crate::rows::Trial;
use crate::{AdminService, pod_networking, pool, vswitch};
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::{CloudVSwitchId, VSwitchId};
use berth_proto::v1;
use berthd_api::grpc::decode::{Decoded, invalid};
use berthd_replica::failure::Failure;

/// Adds the planned objects to the trial's copy of the ledger. Returns a conflict for each
/// PodNetworking rule that cannot be created. The rest of the import can still be checked in that
/// case.
pub(super) async fn prepare(
    service: &AdminService,
    trial: &mut Trial,
    request: &v1::ImportEnisRequest,
) -> Result<Vec<String>, Failure> {
    let Some(context) = request.context.as_ref().filter(|_| request.dry_run) else {
        return Ok(Vec::new());
    };
    for id in &request.planned_vswitches {
        if find(&trial.ledger, id).is_err() {
            let planned = v1::CreateVSwitchRequest {
                name: id.clone(),
                cloud_id: id.clone(),
                ipv6_cidr: if context.dual_stack { "auto" } else { "" }.into(),
                ..Default::default()
            };
            let command = vswitch::cloud::complete_from_cloud(service, planned).await?;
            trial.apply(Command::CreateVSwitch(command))?;
        }
    }
    for planned in &context.pools {
        let mut command = pool::command(planned)?;
        if trial.ledger.node_pool_named(&command.name).is_none() {
            command.vswitches = find_all(&trial.ledger, &planned.vswitches)?;
            trial.apply(Command::SetNodePool(command))?;
        }
    }
    for node in &context.nodes {
        match super::target(service, &trial.ledger, node, true).await {
            Ok(target) => {
                if let Some(register) = target.register {
                    trial.apply(Command::RegisterNode(register))?;
                }
            }
            // Ignore a refused node here. The dry run for that node reports the problem.
            Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
    }
    let refused = context.rules.iter().filter_map(|rule| {
        let why = add_rule(trial, rule).err()?;
        Some(format!(
            "PodNetworking {} cannot be carried over: {why}; correct it, or delete it",
            rule.name
        ))
    });
    Ok(refused.collect())
}

fn add_rule(trial: &mut Trial, rule: &v1::SetPodNetworkingRequest) -> Decoded<()> {
    if trial
        .ledger
        .pod_networkings()
        .any(|row| row.name.as_str() == rule.name)
    {
        return Ok(());
    }
    let mut command = pod_networking::command(rule)?;
    command.spec.vswitches = find_all(&trial.ledger, &rule.vswitches)?;
    trial.apply(Command::SetPodNetworking(command)).map(drop)
}

fn find_all(ledger: &Ledger, names: &[String]) -> Decoded<Vec<VSwitchId>> {
    names.iter().map(|name| find(ledger, name)).collect()
}

/// Finds a vSwitch by its cloud ID, or else by its name.
fn find(ledger: &Ledger, name: &str) -> Decoded<VSwitchId> {
    let by_id = CloudVSwitchId::new(name)
        .ok()
        .and_then(|id| ledger.vswitch_in_cloud(&id));
    let row = by_id.or_else(|| ledger.vswitches().find(|row| row.name.as_str() == name));
    row.map(|row| row.id)
        .ok_or_else(|| invalid("vswitches", format!("Berth has no vSwitch {name:?}")))
}
