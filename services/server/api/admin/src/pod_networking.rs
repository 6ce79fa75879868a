//! Handles the admin calls that set, delete, show and list PodNetworking rules, and that show which
//! pods they apply to.

mod pods;
mod readiness;

use super::mask::fill_up;
use super::pool::{choice, groups, ids, names};
use super::{AdminService, view};
use berth_domain::Ledger;
use berth_domain::command::{Command, DeletePodNetworking, Header, SetPodNetworking};
use berth_domain::id::PodNetworkingName;
use berth_domain::outcome::Refusal;
use berth_domain::pod_networking::ranked;
use berth_domain::row::{
    AllocationType, EniType, LabelSelector, PodNetworking, PodNetworkingSpec, PodSelector,
};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use std::sync::Arc;

pub(super) use pods::{check_claim, match_pod};

/// All PodNetworking rules in order of precedence, each paired with its API form.
type PodNetworkings = Vec<(Arc<PodNetworking>, v1::PodNetworking)>;

const EVERYBODY: &str = "an empty selector matches every pod in every namespace; the rule will be rejected unless you confirm that with --match-all";

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::SetPodNetworkingRequest,
) -> Result<v1::PodNetworking, Failure> {
    let change = decode::change(request.change.clone())?;
    let known = name("name", &request.name, PodNetworkingName::new)?;
    let _alone = service.lock_for_update(&request.name).await;
    if request.update_mask.is_some() {
        let query = move |ledger: &Ledger| {
            let row = ledger.pod_networking_named(&known);
            row.map(|row| view::pod_networking(ledger, row))
        };
        let there = service.backend.reads.read(query).await?;
        fill_up!(
            request,
            there,
            [
                priority,
                pod_selector,
                namespace_selector,
                match_all,
                vswitches,
                choice,
                security_groups,
                eni_type,
                allocation_type,
                release,
            ]
        );
    }
    let vswitches = names("vswitches", &request.vswitches)?;
    let mut command = command(&request)?;
    let selector = &mut command.spec.selector;
    // A rule that selects every pod is refused unless `match_all` confirms it. A dry run accepts it
    // with a warning, to show how many pods it would affect.
    let selects_all = request.dry_run && selects_all_unconfirmed(selector);
    selector.match_all |= selects_all;
    let named = service
        .backend
        .reads
        .read(move |ledger| ids(ledger, &vswitches));
    let name = command.name.clone();
    let command = Command::SetPodNetworking(SetPodNetworking {
        name: name.clone(),
        spec: PodNetworkingSpec {
            vswitches: named.await??,
            ..command.spec
        },
    });
    if request.dry_run {
        let proposal = decode::change(None)?.proposal(caller, command);
        let query = service.backend.reads.read(move |ledger| {
            // Apply the command to a copy of the ledger, so that the dry run changes nothing.
            let mut copy = ledger.clone();
            let now = Header {
                ledger_time_ms: 0,
                wall_time_ms: 0,
            };
            let answers = copy.apply(&now, vec![proposal]).answers;
            let refused = answers.into_iter().find_map(|answer| answer.result.err());
            let known = ledger.pod_networking_named(&name).map(|row| row.id.0);
            (
                refused,
                known,
                ledger.revision(),
                rule_with_all(&copy, name),
                copy,
            )
        });
        let (refused, known, revision, found, copy) = query.await?;
        if let Some(refusal) = refused {
            return Err(Failure::Refused(refusal));
        }
        let (rule_name, all) = found?;
        let shown = with_reach(service, copy.clone(), rule_name, all).await;
        let mut shown = readiness::check_servable(service, copy, vec![shown], false)
            .await?
            .remove(0);
        readiness::check_groups(service, &mut shown).await;
        if selects_all {
            shown.warnings.push(EVERYBODY.into());
        }
        return Ok(v1::PodNetworking {
            id: known.unwrap_or(0),
            revision: revision.0,
            ..shown
        });
    }
    service.propose(caller, change, command).await?;
    let mut made = find(service, name, false)
        .await
        .map_err(Failure::into_unknown_outcome)?;
    readiness::check_groups(service, &mut made).await;
    Ok(made)
}

pub(super) async fn delete(
    service: &AdminService,
    caller: &Caller,
    request: v1::DeletePodNetworkingRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let name = name("name", &request.name, PodNetworkingName::new)?;
    let command = Command::DeletePodNetworking(DeletePodNetworking { name });
    service.propose_for_revision(caller, change, command).await
}

pub(super) async fn get(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetPodNetworkingRequest,
) -> Result<v1::PodNetworking, Failure> {
    let name = name("name", &request.name, PodNetworkingName::new)?;
    find(service, name, request.stale).await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListPodNetworkingsRequest,
) -> Result<v1::ListPodNetworkingsResponse, Failure> {
    let query = service.read_ledger(request.stale, |ledger| {
        let all = pod_networkings(ledger).into_iter();
        (all.map(|(_, shown)| shown).collect(), ledger.clone())
    });
    let (all, ledger) = query.await?;
    Ok(v1::ListPodNetworkingsResponse {
        revision: ledger.revision().0,
        pod_networkings: readiness::check_servable(service, ledger, all, !request.stale).await?,
    })
}

async fn find(
    service: &AdminService,
    name: PodNetworkingName,
    stale: bool,
) -> Result<v1::PodNetworking, Failure> {
    let query = service.read_ledger(stale, move |ledger| {
        (rule_with_all(ledger, name), ledger.clone())
    });
    let (found, ledger) = query.await?;
    let (name, all) = found?;
    let shown = with_reach(service, ledger.clone(), name, all).await;
    Ok(
        readiness::check_servable(service, ledger, vec![shown], !stale)
            .await?
            .remove(0),
    )
}

/// Returns the rule's name together with all PodNetworking rules, or an error if no rule has this
/// name.
fn rule_with_all(
    ledger: &Ledger,
    name: PodNetworkingName,
) -> Decoded<(PodNetworkingName, PodNetworkings)> {
    match ledger.pod_networking_named(&name) {
        Some(_) => Ok((name, pod_networkings(ledger))),
        None => Err(Refusal::NotFound {
            what: "PodNetworking",
            name: name.to_string(),
        }),
    }
}

fn pod_networkings(ledger: &Ledger) -> PodNetworkings {
    let all: Vec<&Arc<PodNetworking>> = ledger.pod_networkings().collect();
    let order = ranked(all.iter().map(|rule| &***rule));
    let named = order.into_iter().filter_map(|rule| {
        let row = all.iter().find(|row| row.id == rule.id)?;
        Some((Arc::clone(row), view::pod_networking(ledger, rule)))
    });
    named.collect()
}

async fn with_reach(
    service: &AdminService,
    ledger: Ledger,
    name: PodNetworkingName,
    all: PodNetworkings,
) -> v1::PodNetworking {
    let shown = all.into_iter().find(|(rule, _)| rule.name == name);
    let shown = shown.map(|(_, shown)| shown).unwrap_or_default();
    v1::PodNetworking {
        reach: pods::reach(service, ledger, name).await,
        ..shown
    }
}

/// Decodes the request into a command. Its list of vSwitches is left empty, because the caller must
/// look up their names in the ledger.
pub(super) fn command(request: &v1::SetPodNetworkingRequest) -> Decoded<SetPodNetworking> {
    let pods = selector("pod_selector", request.pod_selector.as_deref())?;
    let namespaces = selector("namespace_selector", request.namespace_selector.as_deref())?;
    Ok(SetPodNetworking {
        name: name("name", &request.name, PodNetworkingName::new)?,
        spec: PodNetworkingSpec {
            priority: request.priority,
            selector: PodSelector {
                pods,
                namespaces,
                match_all: request.match_all,
            },
            vswitches: Vec::new(),
            choice: choice(&request.choice)?,
            security_groups: groups(&request.security_groups)?,
            eni_type: eni_type(&request.eni_type)?,
            allocation: allocation(&request.allocation_type, &request.release)?,
        },
    })
}

/// Returns true if the rule would select every pod without the user having confirmed that with
/// `match_all`. This happens when selectors are given but all of them are empty.
fn selects_all_unconfirmed(selector: &PodSelector) -> bool {
    let given = || [&selector.pods, &selector.namespaces].into_iter().flatten();
    let mut all = given();
    !selector.match_all
        && given().next().is_some()
        && all.all(|labels| labels.requirements.is_empty())
}

fn selector(field: &'static str, text: Option<&str>) -> Decoded<Option<LabelSelector>> {
    let selector = text.map(LabelSelector::parse).transpose();
    selector.map_err(|reason| invalid(field, reason))
}

fn eni_type(text: &str) -> Decoded<EniType> {
    if text.is_empty() {
        return Ok(EniType::default());
    }
    let known = EniType::ALL.into_iter().find(|kind| kind.name() == text);
    known.ok_or_else(|| {
        let names = EniType::ALL.map(EniType::name).join(", ");
        invalid("eni_type", format_args!("{text:?} is not one of {names}"))
    })
}

fn allocation(text: &str, release: &str) -> Decoded<AllocationType> {
    let found = match text {
        "" | "elastic" => AllocationType::Elastic,
        "elastic-only" => AllocationType::ElasticOnly,
        "fixed" if release.is_empty() => {
            let reason =
                "is missing: specify when a fixed address is released (never, delete, ttl=10m)";
            return Err(invalid("release", reason));
        }
        "fixed" => {
            let policy = berthd_allocator::release_policy::parse(release)
                .map_err(|reason| invalid("release", reason))?;
            return Ok(AllocationType::Fixed(policy));
        }
        _ => {
            let names = AllocationType::NAMES.join(", ");
            let reason = format_args!("{text:?} is not one of {names}");
            return Err(invalid("allocation_type", reason));
        }
    };
    match release {
        "" => Ok(found),
        _ => Err(invalid(
            "release",
            "applies only to fixed addresses; remove it, or set allocation_type to fixed",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::row::Policy;

    /// Promise: a fixed address has a release, no other has one, and what is none of the words is refused with them.
    #[test]
    fn allocations_are_read() {
        let fixed = AllocationType::Fixed(Policy::Ttl { ttl_ms: 600_000 });
        assert_eq!(allocation("fixed", "ttl=10m"), Ok(fixed));
        assert_eq!(allocation("", ""), Ok(AllocationType::Elastic));
        assert_eq!(
            allocation("elastic-only", ""),
            Ok(AllocationType::ElasticOnly)
        );
        for (text, release, expected) in [
            ("fixed", "", "release: is missing"),
            ("fixed", "soon", "release: \"soon\" is not a release policy"),
            ("", "never", "release: applies only to fixed"),
            ("static", "", "not one of elastic, fixed, elastic-only"),
        ] {
            let said = allocation(text, release).expect_err(text).to_string();
            assert!(said.contains(expected), "{said}");
        }
        let said = eni_type("erdma").expect_err("none").to_string();
        assert!(said.contains("default, eni, trunk"), "{said}");
    }
}
