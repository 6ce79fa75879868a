//! Tests the cases that the servers' simulation lacks: other programs' objects, and a restore of a
//! working cluster. Kubernetes carries out every change at once here.

use serde_json::json;

use crate::*;

/// Returns one working server with a backup, before `kubectl berth restore --force`.
fn forced_restore() -> Facts {
    let options = RestoreOptions {
        force: true,
        ..RestoreOptions::default()
    };
    let cluster = Cluster {
        namespace: "berth".into(),
        size: 1,
        pods: vec![ready_pod()],
        claims: vec![claim(FIRST_CLAIM, true)],
        has_begun: true,
        backups: Some(Backups {
            location: "s3://backups".into(),
            store: BackupStore::Shared,
        }),
        has_copy: true,
        copy_folder: Some("/copy".into()),
        ..Cluster::default()
    };
    Facts {
        request: Request {
            command: Command::Restore(options),
            is_plan_only: false,
            is_unattended: true,
        },
        cluster,
        journal: Journal::default(),
    }
}

fn ready_pod() -> Pod {
    Pod {
        name: "berth-0".into(),
        is_ready: true,
        ..Pod::default()
    }
}

fn claim(name: &str, is_labelled: bool) -> Claim {
    Claim {
        name: name.into(),
        is_labelled,
        ..Claim::default()
    }
}

/// Takes steps until `is_last` is true of one, or the command ends. Returns the steps.
fn run_until(facts: &mut Facts, is_last: impl Fn(&Step) -> bool) -> Vec<Step> {
    let mut steps = Vec::new();
    while !steps
        .last()
        .is_some_and(|step| is_last(step) || matches!(step, Step::Exit(_)))
    {
        assert!(steps.len() < 50, "the command does not end: {steps:?}");
        let step = next_step(facts).step;
        let answer = carry_out(&mut facts.cluster, &step);
        facts.journal.record(step.clone(), Ok(answer));
        steps.push(step);
    }
    steps
}

fn run(facts: &mut Facts) -> Vec<Step> {
    run_until(facts, |_| false)
}

fn carry_out(cluster: &mut Cluster, step: &Step) -> Answer {
    match step {
        Step::Change(Change::TakeLock) => cluster.lock = Lock::Berthctl,
        Step::Change(Change::ReleaseLock) => cluster.lock = Lock::Free,
        Step::Change(Change::Scale { size, record }) => {
            cluster.size = *size;
            cluster.record.clone_from(record);
            cluster.pods = vec![ready_pod(); *size as usize];
        }
        Step::Change(Change::SetCopyAside) => cluster.has_copy = false,
        Step::Change(Change::DeleteClaim(name)) => {
            cluster.claims.retain(|claim| claim.name != *name)
        }
        Step::Change(Change::CreateFirstClaim) => cluster.claims.push(claim(FIRST_CLAIM, true)),
        // One output serves as the list of backups and as the plan.
        Step::Run { .. } => {
            return Answer::Printed(json!({
                "backups": [{"name": "a", "saved_wall_ms": 1, "revision": 1, "cluster_id": "berth"}],
                "former_cluster_id": "berth",
                "follows_revision": 1,
                "known_until_wall_ms": 1,
                "allocations_kept": 1,
                "claims_kept": 1,
                "waits_for": [],
            }));
        }
        _ => {}
    }
    Answer::Done
}

fn has_changes(steps: &[Step]) -> bool {
    steps.iter().any(|step| matches!(step, Step::Change(_)))
}

fn is_stop(step: &Step) -> bool {
    matches!(step, Step::Change(Change::Scale { size: 0, .. }))
}

/// Returns the cause and the remedy of the refusal with which the command has ended.
fn refusal(steps: &[Step]) -> String {
    match steps.last() {
        Some(Step::Exit(Ending::Refused(Refusal { cause, remedy }))) => {
            format!("{cause}; {remedy}")
        }
        _ => panic!("the command was not refused: {steps:?}"),
    }
}

/// Promise: a PVC or a lock is deleted only if it has Berth's labels, whatever its name. Control:
/// the labelled ones are deleted.
#[test]
fn only_labelled_objects_are_deleted() {
    for is_labelled in [false, true] {
        let mut facts = forced_restore();
        let cluster = &mut facts.cluster;
        cluster.lock = if is_labelled {
            Lock::Berthctl
        } else {
            Lock::Unlabelled
        };
        cluster.claims.push(claim("data-berth-minio-0", true));
        let names = ["data-berth-7", SURVIVOR_CLAIM];
        cluster
            .claims
            .extend(names.map(|name| claim(name, is_labelled)));
        let steps = run(&mut facts);
        assert_eq!(steps.last(), Some(&Step::Exit(Ending::Rebuilt)));
        for name in names {
            assert_eq!(facts.cluster.claim(name).is_none(), is_labelled, "{name}");
        }
        assert_eq!(facts.cluster.lock == Lock::Free, is_labelled);
        assert!(facts.cluster.claim("data-berth-minio-0").is_some());
    }
}

/// Promise: if a server mounts an unlabelled PVC, both commands refuse before they change anything.
#[test]
fn an_unlabelled_claim_of_a_server_is_refused() {
    for command in [forced_restore().request.command, Command::Recover(None)] {
        let mut facts = forced_restore();
        facts.request.command = command;
        facts.cluster.pods.clear();
        facts.cluster.claims[0].is_labelled = false;
        let steps = run(&mut facts);
        assert!(refusal(&steps).contains("data-berth-0 berth.io/owned=true"));
        assert!(!has_changes(&steps), "{steps:?}");
    }
}

/// Promise: `--volume` never takes a volume away from a PVC in another namespace. Control: a
/// released volume is reserved, once it is certain to be retained.
#[test]
fn a_volume_in_use_elsewhere_is_not_taken() {
    let next = |is_bound, is_retained| {
        let mut cluster = forced_restore().cluster;
        cluster.volumes.push(Volume {
            name: "pvc-1".into(),
            claim: ClaimRef {
                namespace: "other".into(),
                name: FIRST_CLAIM.into(),
                uid: Some("1".into()),
            },
            is_bound,
            is_retained,
            ..Volume::default()
        });
        *volumes::claim_for(&cluster, "pvc-1").expect_err("it needs a step")
    };
    assert!(matches!(
        next(true, true),
        Step::Conclude(Ending::Refused(_))
    ));
    assert_eq!(
        next(false, false),
        Step::Change(Change::Retain("pvc-1".into()))
    );
    assert_eq!(
        next(false, true),
        Step::Change(Change::Reserve("pvc-1".into()))
    );
}

/// Promise: a restore of a working cluster still ignores the copy after an interruption, although
/// the leader is gone by then. Control: without the recorded choice, the copy is applied.
#[test]
fn an_interrupted_restore_still_ignores_the_copy() {
    for is_recorded in [true, false] {
        let mut facts = forced_restore();
        run_until(&mut facts, is_stop);
        facts.journal = Journal::default();
        if let Some(record) = facts.cluster.record.as_mut().filter(|_| !is_recorded) {
            record.progress = Progress::Stopped {
                survivor: None,
                ignores_copy: None,
            };
        }
        let steps = run(&mut facts);
        let is_ignored = steps.contains(&Step::Change(Change::SetCopyAside));
        assert_eq!(is_ignored, is_recorded, "{steps:?}");
    }
}

/// Promise: a restore is refused if the servers elect a leader while the user reads the plan.
#[test]
fn a_leader_during_the_question_stops_a_restore() {
    let mut facts = forced_restore();
    facts.request.command = Command::Restore(RestoreOptions::default());
    facts.cluster.pods.clear();
    run_until(&mut facts, |step| matches!(step, Step::Confirm(..)));
    assert!(has_changes(&run(&mut facts.clone())), "the control");
    facts.cluster.pods.push(ready_pod());
    let steps = run(&mut facts);
    assert!(refusal(&steps).contains("a working leader"));
    assert!(!has_changes(&steps), "{steps:?}");
}

/// Promise: no PVC is deleted after another program has started the servers again.
#[test]
fn servers_that_are_scaled_up_keep_their_claims() {
    let mut facts = forced_restore();
    run_until(&mut facts, is_stop);
    assert!(has_changes(&run(&mut facts.clone())), "the control");
    facts.cluster.size = 1;
    let steps = run(&mut facts);
    assert!(refusal(&steps).contains("Argo CD"));
    assert!(!has_changes(&steps), "{steps:?}");
}

/// Promise: a PVC is not deleted while its volume would be deleted with it, even if Kubernetes has
/// accepted the request to retain the volume.
#[test]
fn a_claim_stays_until_its_volume_is_retained() {
    for is_retained in [false, true] {
        let mut facts = forced_restore();
        facts.cluster.claims[0].volume = Some("pvc-1".into());
        facts.cluster.volumes.push(Volume {
            name: "pvc-1".into(),
            is_retained,
            ..Volume::default()
        });
        let deletion = Step::Change(Change::DeleteClaim(FIRST_CLAIM.into()));
        assert_eq!(run(&mut facts).contains(&deletion), is_retained);
    }
}
