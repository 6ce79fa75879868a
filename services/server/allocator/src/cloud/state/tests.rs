use super::*;
use crate::cloud::ORPHAN_AFTER_MS;
use crate::cloud::compare::judge;
use crate::term::Holder;
use berth_cloud::conductor::{TAG_JOB, tags_of_cluster};
use berth_cloud::eni::{Eni as CloudEni, EniAttachment, EniKind, EniStatus, Tags};
use berth_cloud::error::{self, Error};
use berth_cloud::id::{EniId as CloudEniId, ZoneId};
use berth_cloud::reply::{Body, EniPage, Reply};
use berth_cloud::vswitch::Instance;
use berth_domain::Ledger;
use berth_domain::command::{Header, Recover, SetClusterVersion};
use berthd_replica::samples::register_node;

mod lanes;
mod lists;

fn state() -> CloudState {
    state_of(&ledger())
}

fn state_of(ledger: &Ledger) -> CloudState {
    let (cluster, view) = (ledger.cluster().clone(), LedgerView::of(ledger));
    let clock = LedgerClock::start(0, 0);
    let provided = Provided {
        makes_enis: true,
        orphan_after_ms: Some(ORPHAN_AFTER_MS),
        ..Provided::default()
    };
    CloudState::new(cluster, clock, &view, provided, 0)
}

fn orphan(status: EniStatus) -> CloudEni {
    CloudEni {
        id: CloudEniId::new("eni-orphan").expect("a name"),
        mac: String::new(),
        kind: EniKind::Secondary,
        status,
        vpc: None,
        vswitch: CloudVSwitchId::new("vsw-1").expect("a name"),
        zone: ZoneId::new("zone-a").expect("a name"),
        attachment: None,
        primary: [10, 0, 0, 9].into(),
        secondary: Vec::new(),
        ipv6: Vec::new(),
        prefixes: Vec::new(),
        eips: Default::default(),
        security_groups: Vec::new(),
        description: String::new(),
        delete_on_release: None,
        tags: tags_of_cluster(&identified(0).cloud_owner()),
        created_at_s: None,
    }
}

/// Wakes the state each second and shows it this ENI whenever it looks; when it asked for a change, ms, and for which.
fn changed_at(eni: &CloudEni, ledger: &Ledger, until_ms: u64) -> Option<(u64, Call)> {
    let (mut state, mut troubles) = (state_of(ledger), CloudErrors::default());
    for now_ms in (0..until_ms).step_by(1_000) {
        let mut out = Vec::new();
        state.on_wake(now_ms, &mut troubles, &mut out);
        let mut sent: Vec<Effect> = out;
        while let Some(one) = sent.pop() {
            let (ticket, call) = match one {
                Effect::Send { ticket, call } => (ticket, call),
                Effect::Judge(audit) => {
                    let judged = judge(ledger, &audit);
                    state.on_judged(&judged, now_ms, &mut troubles, &mut sent);
                    continue;
                }
                _ => continue,
            };
            match *call {
                Call::DescribeNetworkInterfaces(_) => {
                    let page = EniPage {
                        items: vec![eni.clone()],
                        ..EniPage::default()
                    };
                    let body = Body::Enis(page);
                    let answer = Ok(Reply { call: None, body });
                    state.on_answer(ticket, answer, now_ms, &mut troubles, &mut sent);
                }
                change => return Some((now_ms, change)),
            }
        }
    }
    None
}

/// A ledger with one node.
fn ledger() -> Ledger {
    let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: 0,
    };
    ledger.apply(&header, vec![register_node("worker-1", 0)]);
    ledger
}

fn apply(ledger: &mut Ledger, command: Command, wall_time_ms: u64) {
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms,
    };
    let applied = ledger.apply(&header, vec![berthd_replica::samples::proposal(command)]);
    applied.answers[0].result.as_ref().expect("applied");
}

/// The same ledger, which got its uid at that time.
fn identified(wall_time_ms: u64) -> Ledger {
    let (mut ledger, to) = (ledger(), berth_domain::version::V12);
    apply(
        &mut ledger,
        Command::SetClusterVersion(SetClusterVersion { to }),
        wall_time_ms,
    );
    apply(
        &mut ledger,
        Command::NoteCloud(NoteCloud::Identify),
        wall_time_ms,
    );
    ledger
}

/// Promise: the detached ENI of another cluster with the same id stays, whichever release created it. The cluster's own goes (the
/// control), and so does one with an older release's tag on its own node. After a restore, only one that the restored ledger has made goes.
#[test]
fn a_twins_eni_is_never_touched() {
    let (mut ledger, twin) = (identified(0), identified(1).cloud_owner());
    let own = ledger.cloud_owner();
    let goes = |ledger: &Ledger, owner: &str, on: Option<&str>| {
        let eni = CloudEni {
            tags: tags_of_cluster(owner),
            attachment: on.and_then(InstanceId::new).map(|instance| EniAttachment {
                instance,
                trunk: None,
                vlan: None,
            }),
            ..orphan(on.map_or(EniStatus::Available, |_| EniStatus::InUse))
        };
        changed_at(&eni, ledger, 1_000_000).is_some()
    };
    let owners = [own.as_str(), twin.as_str(), "test"];
    assert_eq!(
        owners.map(|owner| goes(&ledger, owner, None)),
        [true, false, false]
    );
    assert_eq!(
        owners.map(|owner| goes(&ledger, owner, Some("id-worker-1"))),
        [true, false, true]
    );
    let node = ledger.nodes().next().expect("one").id;
    let remove = berth_domain::command::RemoveNode {
        node,
        confirmed_dead: true,
    };
    apply(&mut ledger, Command::RemoveNode(remove), 2);
    let restore = Recover {
        cluster: ClusterId::new("anew").expect("a name"),
        kind: berth_domain::row::RecoveryKind::Restored,
        revision_jump: 1 << 40,
        unknown_nodes: false,
    };
    apply(&mut ledger, Command::Recover(restore), 3);
    let mut made = orphan(EniStatus::Available);
    made.tags = tags_of_cluster(&ledger.cloud_owner());
    made.tags
        .insert(TAG_JOB.into(), JobId::of(ledger.revision(), 0).to_string());
    assert!(
        changed_at(&made, &ledger, 1_000_000).is_none(),
        "the gate is closed"
    );
    apply(&mut ledger, Command::NoteCloud(NoteCloud::TakeOver), 4);
    assert_eq!(owners.map(|owner| goes(&ledger, owner, None)), [false; 3]);
    assert!(changed_at(&made, &ledger, 1_000_000).is_some());
}

/// Promise: an ENI of this cluster that no row knows has ten minutes from when it was first seen; then it is deleted, or detached if it
/// is on a node of ours. On another machine it stays.
#[test]
fn an_orphan_has_ten_minutes() {
    let (ledger, hour_ms) = (identified(0), 3_600_000);
    let on = |instance: &str| CloudEni {
        attachment: Some(EniAttachment {
            instance: InstanceId::new(instance).expect("a name"),
            trunk: CloudEniId::new("eni-trunk"),
            vlan: None,
        }),
        ..orphan(EniStatus::InUse)
    };
    let primary = CloudEni {
        kind: EniKind::Primary,
        ..on("id-worker-1")
    };
    let cases = [
        (
            orphan(EniStatus::Available),
            Some(Action::DeleteNetworkInterface),
        ),
        (on("id-worker-1"), Some(Action::DetachNetworkInterface)),
        (on("i-2"), None),
        // Somebody has given it the tag.
        (primary, None),
    ];
    for (eni, wanted) in cases {
        let changed = changed_at(&eni, &ledger, hour_ms);
        let action = changed.as_ref().map(|(_, call)| call.action());
        assert_eq!(action, wanted, "{eni:?}");
        if let Some((_, Call::DetachNetworkInterface(off))) = &changed {
            assert_eq!(off.trunk, CloudEniId::new("eni-trunk"));
        }
        let in_time = |at_ms| (20_000 + 600_000..20_000 + 720_000).contains(&at_ms);
        assert!(changed.is_none_or(|(at_ms, _)| in_time(at_ms)), "{eni:?}");
    }
}

/// Promise: an audit's calls do not grow with the number of rebuilds, and it still finds the first cluster's ENIs.
#[test]
fn many_rebuilds_cost_one_list() {
    let mut state = state_of(&identified(0));
    state.formers = (0..365)
        .filter_map(|night| ClusterId::new(&format!("night-{night}")).ok())
        .collect();
    let eni = CloudEni {
        tags: tags_of_cluster(&state.cluster_row.cloud_owner(&state.formers[0])),
        ..orphan(EniStatus::Available)
    };
    let mut troubles = CloudErrors::default();
    state.on_wake(20_000, &mut troubles, &mut Vec::new());
    let ticket = *state.sent.keys().next().expect("a call");
    let body = Body::Enis(EniPage {
        items: vec![eni.clone()],
        ..EniPage::default()
    });
    let answer = Ok(Reply { call: None, body });
    state.on_answer(ticket, answer, 20_000, &mut troubles, &mut Vec::new());
    assert!(state.audits.is_orphan(&eni.id));
}

/// Promise: an audit is whole beyond the thousand ENIs that the cloud shows by tags, and others' ENIs do not count.
#[test]
fn an_audit_shows_more_than_a_thousand() {
    let blank = orphan(EniStatus::InUse);
    let (mut state, mut troubles) = (state_of(&identified(0)), CloudErrors::default());
    let numbered = |number: usize, tags: Tags| CloudEni {
        id: CloudEniId::new(format!("eni-{number}")).expect("a name"),
        tags,
        ..blank.clone()
    };
    let ours = blank.tags.clone();
    let all: Vec<CloudEni> = { (0..1_300).map(|number| numbered(number, ours.clone())) }
        .chain((1_300..2_000).map(|number| numbered(number, Tags::new())))
        .collect();
    let mut sent = Vec::new();
    state.on_wake(20_000, &mut troubles, &mut sent);
    while let Some(one) = sent.pop() {
        let Effect::Send { ticket, call } = one else {
            continue;
        };
        let Call::DescribeNetworkInterfaces(call) = *call else {
            continue;
        };
        // As the cloud does it: pages of 500, and by tags no more than a thousand in all.
        let by_tags = !call.tags.is_empty();
        let shown = if by_tags { &all[..1_000] } else { &all[..] };
        let from = call.page.map_or(0, |page| page.parse().expect("ours"));
        let until = shown.len().min(from + 500);
        let page = EniPage {
            items: shown[from..until].to_vec(),
            partial: Vec::new(),
            next: (until < shown.len()).then(|| until.to_string()),
        };
        let answer = Ok(Reply {
            call: None,
            body: Body::Enis(page),
        });
        state.on_answer(ticket, answer, 20_000, &mut troubles, &mut sent);
    }
    let (_, seen) = state.audits.last().expect("an audit");
    assert_eq!(seen.len(), 1_300);
}

/// Promise: why nothing can be asked of the cloud is said until it takes a call; that it fails inside is no word on that.
#[test]
fn an_account_that_is_not_taken_is_said() {
    let (mut state, mut troubles) = (state(), CloudErrors::default());
    let mut said_after = |now_ms, cause: Option<error::Cause>| {
        let mut out = Vec::new();
        state.on_wake(now_ms, &mut troubles, &mut out);
        let ticket = out.iter().find_map(|one| match one {
            Effect::Send { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let body = Body::Enis(EniPage::default());
        let answer = match cause {
            Some(cause) => Err(Error::of("DescribeNetworkInterfaces", cause, "")),
            None => Ok(Reply { call: None, body }),
        };
        let ticket = ticket.expect("a look each minute");
        state.on_answer(ticket, answer, now_ms, &mut troubles, &mut out);
        troubles.all(now_ms).len()
    };
    assert_eq!(said_after(20_000, Some(error::Cause::Credentials)), 1);
    assert_eq!(said_after(80_000, Some(error::Cause::Internal)), 1);
    assert_eq!(said_after(140_000, None), 0);
}

/// Promise: nodes keep what they do not need only as long as the cloud fails: they hear when that has ended by itself, and plan anew, once.
#[test]
fn the_end_of_an_outage_is_heard() {
    let (mut state, mut troubles) = (state(), CloudErrors::default());
    for at_ms in 0..12 {
        let heard = match at_ms % 2 {
            0 => budget::CallOutcome::Answered,
            _ => budget::CallOutcome::Failed,
        };
        state
            .budget
            .record_outcome(Action::AssignPrivateIpAddresses, heard, 0, at_ms);
    }
    let mut heard_at = |now_ms| {
        let mut out = Vec::new();
        state.on_wake(now_ms, &mut troubles, &mut out);
        let plan_anew = out.iter().any(|one| matches!(one, Effect::Replan(_)));
        (troubles.level(), plan_anew)
    };
    assert_eq!(heard_at(20), (Level::Careful, false));
    assert_eq!(heard_at(60_000), (Level::Normal, true));
    assert_eq!(heard_at(60_001), (Level::Normal, false));
}

/// Promise: a cloud that is back is found out though nobody needs anything of it: the audits ask.
#[test]
fn audits_find_out_that_the_cloud_is_back() {
    let (mut state, mut troubles) = (state(), CloudErrors::default());
    for at_ms in 0..10 {
        let (action, heard) = (
            Action::DescribeNetworkInterfaces,
            budget::CallOutcome::Failed,
        );
        state.budget.record_outcome(action, heard, 0, at_ms);
    }
    let mut level_at = |now_ms| {
        let (mut out, mut later) = (Vec::new(), Vec::new());
        state.on_wake(now_ms, &mut troubles, &mut out);
        for one in out {
            if let Effect::Send { ticket, .. } = one {
                let body = Body::Enis(EniPage::default());
                let answer = Ok(Reply { call: None, body });
                state.on_answer(ticket, answer, now_ms, &mut troubles, &mut later);
            }
        }
        troubles.level()
    };
    let levels = [1, 2, 3, 4].map(|minute| level_at(minute * 60_000));
    let (probes, careful) = (Level::CachedOnly, Level::Careful);
    assert_eq!(levels, [probes, probes, careful, Level::Normal]);
}

/// Promise: before there was a look nothing is said of the cloud.
#[test]
fn nothing_is_known_before_a_look() {
    assert!(state().last_audit(&CloudErrors::default()).is_none());
}

/// Promise: that a machine is off proves that a bind is gone only if it was shown so for ten seconds, by looks that began after somebody waited for that
/// bind: an older one may show the machine as it was before.
#[test]
fn a_machine_is_off_after_the_bind() {
    let (mut state, mut troubles) = (state(), CloudErrors::default());
    let node = *state.instances.keys().next().expect("one");
    let bind = |generation| Holder {
        node,
        generation: Generation(generation),
    };
    let mut proven_at = |now_ms: u64, binds: &[Holder]| {
        let mut out = Vec::new();
        for one in binds {
            state.watch_holder_instance(*one, now_ms, &mut troubles, &mut out);
        }
        state.on_wake(now_ms, &mut troubles, &mut out);
        let asked = out.into_iter().find_map(|one| match one {
            Effect::Send { ticket, call } if call.action() == Action::DescribeInstances => {
                Some(ticket)
            }
            _ => None,
        });
        // The second bind is waited for while the first look is out.
        if now_ms == 0 {
            state.watch_holder_instance(bind(2), 1, &mut troubles, &mut Vec::new());
        }
        let machine = Instance {
            security_groups: Vec::new(),
            id: state.instances[&node].clone(),
            instance_type: InstanceTypeName::new("ecs.g7.large").expect("a name"),
            zone: ZoneId::new("zone-a").expect("a name"),
            vpc: None,
            status: "Stopped".into(),
        };
        let (call, body) = (None, Body::Instances(vec![machine]));
        let answer = Ok(Reply { call, body });
        state.on_answer(
            asked.expect("a look"),
            answer,
            now_ms,
            &mut troubles,
            &mut Vec::new(),
        );
        [1, 2].map(|generation| troubles.is_off(bind(generation)))
    };
    let both = [bind(1), bind(2)];
    assert_eq!(proven_at(0, &both[..1]), [false, false]);
    for now_ms in [3_000, 6_000, 9_000] {
        assert_eq!(proven_at(now_ms, &both), [false, false], "{now_ms}");
    }
    assert_eq!(proven_at(12_000, &both), [true, false]);
    assert_eq!(proven_at(15_000, &both), [true, true]);
}
