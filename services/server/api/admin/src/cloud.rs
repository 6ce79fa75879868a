//! Handles the admin calls that show the status of the leader's cloud calls, compare the cloud with
//! the ledger, and return all ENIs to the cloud.

use super::AdminService;
use berth_domain::Ledger;
use berth_domain::command::{Command, NoteCloud};
use berth_proto::v1;
use berth_proto::v1::CloudLevel;
use berthd_allocator::cloud::compare::{self, Difference};
use berthd_allocator::cloud::state::Observation;
use berthd_allocator::term::Trouble;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

/// The maximum number of problems listed in the cloud status. When there are more, they usually
/// have the same cause on many nodes.
const TROUBLES_MAX: usize = 100;
/// The maximum number of pods, and of claims, that the reply to `berthctl cloud release` lists.
const NAMES_MAX: usize = 1_000;

pub(super) async fn status(
    service: &AdminService,
    _caller: &Caller,
    _request: v1::CloudStatusRequest,
) -> Result<v1::CloudStatusResponse, Failure> {
    let Some(mut observed) = service.backend.cloud.status().await? else {
        return Ok(none());
    };
    let troubles = std::mem::take(&mut observed.troubles);
    let listed = service.backend.reads.read_stale(move |ledger, _| {
        let troubles = troubles.into_iter();
        let named = troubles.filter_map(|trouble| encode_trouble(ledger, trouble));
        named.collect::<Vec<_>>()
    });
    Ok(encode_status(&observed, listed.await?))
}

/// Converts a cloud problem to its API form, with names instead of IDs. Returns `None` if its node
/// or vSwitch no longer exists.
fn encode_trouble(ledger: &Ledger, trouble: Trouble) -> Option<v1::CloudTrouble> {
    let node = match trouble.node {
        Some(berth_domain::row::NO_NODE) => "(detached ENIs)".to_owned(),
        Some(id) => ledger.node(id)?.name.to_string(),
        None => String::new(),
    };
    let vswitch = match trouble.vswitch {
        Some(id) => ledger.vswitch(id)?.name.to_string(),
        None => String::new(),
    };
    Some(v1::CloudTrouble {
        node,
        vswitch,
        why: trouble.why,
        rests_ms: trouble.rests_ms,
    })
}

pub(super) async fn compare(
    service: &AdminService,
    _caller: &Caller,
    _request: v1::CompareCloudRequest,
) -> Result<v1::CompareCloudResponse, Failure> {
    let Some((audit, age_ms)) = service.backend.cloud.last_audit().await? else {
        return Ok(v1::CompareCloudResponse::default());
    };
    let read = service.backend.reads.read(move |ledger| {
        let enis = u32::try_from(audit.enis.len()).unwrap_or(u32::MAX);
        (compare::compare(ledger, &audit), enis, ledger.revision().0)
    });
    let (differences, enis, revision) = read.await?;
    let encode_difference = |found: Difference| v1::CloudDifference {
        kind: found.kind.name().into(),
        eni: found.eni,
        address: found.address.map_or_else(String::new, |at| at.to_string()),
        what: found.what,
        repair: found.kind.repair().into(),
    };
    Ok(v1::CompareCloudResponse {
        looked: true,
        age_ms,
        enis,
        differences: differences.into_iter().map(encode_difference).collect(),
        revision,
    })
}

pub(super) async fn release(
    service: &AdminService,
    caller: &Caller,
    request: v1::ReleaseCloudRequest,
) -> Result<v1::ReleaseCloudResponse, Failure> {
    let change = decode::change(request.change)?;
    if !request.undo && service.backend.cloud.status().await?.is_none() {
        let reason = "the servers run without --cloud, so they cannot delete ENIs; if `berthctl eni list` shows some, start them with it";
        return Err(decode::invalid("cloud", reason).into());
    }
    if !request.dry_run {
        let note = if request.undo {
            NoteCloud::Resume
        } else {
            NoteCloud::Release
        };
        service
            .propose(caller, change, Command::NoteCloud(note))
            .await?;
    }
    let ledger = service.backend.reads.read(|ledger| ledger.clone()).await?;
    let addresses = ledger.enis().flat_map(|eni| ledger.addresses_on(eni));
    let claims = addresses
        .filter(|at| at.is_ipv4())
        .filter_map(|at| Some(format!("{} ({at})", ledger.claim_with(at)?.name)));
    Ok(v1::ReleaseCloudResponse {
        released: ledger.cluster_row().is_released,
        pods: ledger.pods_on_enis().into_iter().take(NAMES_MAX).collect(),
        claims: claims.take(NAMES_MAX).collect(),
    })
}

fn none() -> v1::CloudStatusResponse {
    v1::CloudStatusResponse {
        level: CloudLevel::None.into(),
        ..v1::CloudStatusResponse::default()
    }
}

fn encode_status(
    observed: &Observation,
    mut troubles: Vec<v1::CloudTrouble>,
) -> v1::CloudStatusResponse {
    let omitted_troubles = troubles.len().saturating_sub(TROUBLES_MAX) as u64;
    troubles.truncate(TROUBLES_MAX);
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let waiting = observed.waiting.iter();
    let calls = observed.calls.iter();
    v1::CloudStatusResponse {
        level: observed.level.name().into(),
        why: match observed.level {
            berth_cloud::budget::Level::Normal => String::new(),
            _ => observed.why.clone(),
        },
        waiting: waiting
            .map(|(lane, waiting)| v1::LaneCount {
                lane: lane.name().into(),
                count: count(*waiting),
            })
            .collect(),
        under_way: count(observed.out),
        jobs: count(observed.jobs),
        calls: calls
            .map(|(action, (calls, per_minute))| v1::ActionCount {
                action: (*action).into(),
                count: *calls,
                per_minute: *per_minute,
            })
            .collect(),
        troubles,
        omitted_troubles,
    }
}
