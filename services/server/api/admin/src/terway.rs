//! Takes a node over from the Terway CNI plugin. It reads the node's ENIs from the cloud, tries the
//! import on a copy of the ledger, commits it, and then tags the ENIs as Berth's.

mod cloud;
mod input;
mod plan;
mod rehearsal;
mod restart;

use super::AdminService;
use super::rows::Trial;
use berth_domain::Ledger;
use berth_domain::capacity::{NodeMode, Stack};
use berth_domain::command::{Command, Import, RegisterNode};
use berth_domain::id::{InstanceType, NodeIdentity, NodeName, NodePoolName, Zone};
use berth_proto::v1;
use berthd_allocator::capacity::stack;
use berthd_api::grpc::allocator::require_own_node;
use berthd_api::grpc::decode::{self, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_leader::terway::obstacle;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use plan::{Plan, Target};

pub(super) async fn report(
    service: &AdminService,
    caller: &Caller,
    report: v1::TerwayReport,
) -> Result<v1::TerwayReportResponse, Failure> {
    let node = name("node", &report.node, NodeName::parse_lenient)?;
    require_own_node(caller, &node)?;
    let asked = node.clone();
    let is_running = report.is_running;
    let found = service
        .backend
        .reads
        .read(move |ledger| obstacle(ledger, &asked, is_running));
    let obstacle = found.await?.unwrap_or_default();
    service.backend.terway.record(&node, report);
    Ok(v1::TerwayReportResponse { obstacle })
}

pub(super) async fn import(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::ImportEnisRequest,
) -> Result<v1::ImportEnisResponse, Failure> {
    request.cluster = decode::cluster_or_default(&request.cluster).to_owned();
    let backend = &service.backend;
    let change = decode::change(Some(v1::Change {
        reason: "berthctl import terway".into(),
        request_id: String::new(),
    }))?;
    let template = change
        .clone()
        .proposal(caller, Command::Import(Import { steps: Vec::new() }));
    let is_dry = request.dry_run;
    let mut trial = Trial::new(backend.reads.read(Ledger::clone).await?, template)?;
    let conflicts = rehearsal::prepare(service, &mut trial, &request).await?;
    // Read the agent's report before querying the cloud. If the report shows that Terway has
    // stopped, we then know that Terway cannot change the ENIs after we have read them.
    let target = match &request.node {
        Some(node) => Some(target(service, &trial.ledger, node, is_dry).await?),
        None => None,
    };
    let enis = cloud::enis(backend, &request).await?;
    if !is_dry {
        trial.ledger = backend.reads.read(Ledger::clone).await?;
    }
    let types = backend.cloud.instance_types().clone();
    let plan = blocking(move || {
        let mut plan = Plan::make(trial, &request, target.as_ref(), &enis);
        plan.response.conflicts.extend(conflicts);
        // Check that the pods could restart under Berth, but only in a dry run. By the time of the
        // real import, Terway has already stopped. Refusing the import then would leave the node
        // without any network plugin.
        if is_dry && request.context.is_some() {
            restart::check(&mut plan, &request, &enis, &types);
        }
        Ok(plan)
    });
    let Plan {
        trial,
        mut response,
        untagged,
        tags,
    } = plan.await?;
    if is_dry || response.terway_runs || !response.conflicts.is_empty() {
        return Ok(response);
    }
    // First add the tags that make Terway ignore the ENIs. This also proves that Berth is allowed
    // to tag them, before the ledger changes.
    cloud::tag(backend, &untagged, cloud::tags_against_terway()).await?;
    if !trial.steps.is_empty() {
        service
            .propose(
                caller,
                change,
                Command::Import(Import { steps: trial.steps }),
            )
            .await?;
    }
    // Add the cluster's tag only after the commit, because Berth deletes an ENI that has this tag
    // but is not in the ledger.
    cloud::tag(backend, &untagged, tags).await?;
    response.applied = true;
    Ok(response)
}

async fn target(
    service: &AdminService,
    ledger: &Ledger,
    imported: &v1::ImportedNode,
    is_dry: bool,
) -> Result<Target, Failure> {
    let node = name("node", &imported.name, NodeName::parse_lenient)?;
    let known = ledger.node_named(&node);
    if known.is_some_and(|row| row.pool.is_none() || row.identity.as_str() != imported.instance) {
        let reason = format!(
            "{node} is registered without a pool, or as another instance; run `berthctl node remove {node}`, and restart its agent"
        );
        return Err(invalid("node", reason).into());
    }
    let pool = match known.and_then(|row| row.pool) {
        Some(id) => ledger.node_pools().find(|row| row.id == id),
        None => ledger.node_pool_named(&name("pool", &imported.pool, NodePoolName::new)?),
    };
    let planned = NodeMode::ALL
        .into_iter()
        .find(|mode| is_dry && mode.as_str() == imported.planned_mode);
    let mode = pool.map(|row| row.mode).or(planned).ok_or_else(|| {
        invalid(
            "pool",
            format!(
                "pool {} does not exist; create it, or remove the node's label berth.io/pool",
                imported.pool
            ),
        )
    })?;
    let mut target = Target {
        report: service.backend.terway.of(&node),
        name: node.clone(),
        register: None,
        pool: pool.cloned(),
        mode,
    };
    if known.is_none() {
        let labelled = service
            .backend
            .reads
            .facts()
            .node_registration_details(&node)
            .and_then(|place| place.pool);
        if !is_dry && labelled.is_some_and(|other| other != imported.pool) {
            // Wait until the operator reports the node's new pool label. With the old label, the
            // leader would move the node to that other pool, and the node would lose its ENIs. The
            // client retries on this error.
            let reason = format!(
                "berth-operator has not reported that node {node} has the label berth.io/pool={}; check that it runs",
                imported.pool
            );
            return Err(Failure::Unavailable { reason });
        }
        let instance = cloud::instance(&service.backend, &imported.instance).await?;
        let instance_type = name(
            "instance_type",
            instance.instance_type.as_str(),
            InstanceType::new,
        )?;
        let families = pool.map_or_else(Stack::default, |row| stack(ledger, &row.vswitches));
        // Accept the instance type even if it fits only a few pods, because the pods are already
        // running on it.
        let room = service
            .backend
            .cloud
            .node_capacity(&instance_type, Some((mode, families)), true)
            .await?;
        target.register = Some(RegisterNode {
            name: node,
            identity: name("instance", &imported.instance, NodeIdentity::new)?,
            zone: name("zone", instance.zone.as_str(), Zone::new)?,
            instance_type,
            eni_slots: room.eni_slots,
            addresses_per_eni: room.addresses_per_eni,
            warm_target: 0,
            pool: pool.map(|row| row.id),
            joined: true,
        });
    }
    Ok(target)
}
