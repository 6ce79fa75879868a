//! The races R1 to R10 by name, moment by moment: the shipped replicas, ledger and actors, and kubelets that do what the script says.
//! Everything is judged as under seeds, and each race is played once more with the mistake that it is famous for, which must be found.
//! The same races with real processes, and a table of both: `tests/cni/tests/ipam/races.rs`.

use crate::judge::{GROUND, breaks, finds, holds};
use crate::plans::{ADDRESSES, quiet, with_sessions};
use berth_domain::command::{Bind, BindClaim, Command, Expire, Proof, Release};
use berth_domain::id::{ContainerId, Generation, PodIdentity, PodUid};
use berth_domain::planted::Planted as Ledger;
use berth_raft::options::Mutant;
use berth_sim::plan::Plan;
use berth_sim::planted::Bug;
use berth_sim::script::{Script, Went};
use berth_sim::world::Violation;
use berthd_allocator::sessions::Times;
use berthd_replica::planted::Planted as Server;
use std::net::IpAddr;

/// Kept for ever, whatever happens to its pod.
const FIXED: usize = 0;
/// Any other pod.
const ORDINARY: usize = 4;

/// Three members and two machines, on which nothing happens by itself.
fn plan() -> Plan {
    let mut plan = quiet(3);
    plan.fleet.static_pods = ORDINARY;
    plan
}

fn same(before: &[IpAddr], now: &[IpAddr]) -> Went {
    if before == now {
        Ok(())
    } else {
        Err(Violation::new("A3", format!("{before:?} became {now:?}")))
    }
}

const BY_NAME: Bug = Bug::Ledger(Ledger::DeleteByName);

/// Promise (R1): the DEL of a sandbox that its kubelet gave up comes when the pod's next one has its address, and ends nothing of it.
#[test]
fn r1_late_del_of_an_earlier_sandbox() {
    finds(plan(), BY_NAME, "A2", |script| {
        let (first, _) = script.start(ORDINARY, 0)?;
        script.give_up(first);
        script.live(ORDINARY)?;
        script.say_deleted(first);
        script.wait(50)
    });
}

/// Promise (R2): a successor on another machine waits for the DEL of the old sandbox, and has its address then.
#[test]
fn r2_successor_before_the_del() {
    let race = |is_true: bool| {
        move |script: &mut Script| {
            let (old, address) = script.start(FIXED, 0)?;
            script.schedule(FIXED, 1);
            script.wait(150)?;
            assert!(
                !script.is_live(FIXED),
                "nobody has said that the old one is gone"
            );
            if is_true {
                script.end(old)
            } else {
                script.propose(release(script, old, None))
            }
            let (_, now) = script.live(FIXED)?;
            same(&address, &now)
        }
    };
    holds(&plan(), race(true));
    // Negative control: an administrator's word that is not true is found out.
    breaks(&plan(), "A2", race(false));
}

/// An administrator, or a collector, who has seen this sandbox's bind, or whatever it has now.
fn release(script: &Script, sandbox: u64, seen: Option<Generation>) -> Command {
    let key = script.key(sandbox);
    let row = script.ledger().allocation(&key).expect("it is bound");
    Command::Release(Release {
        node: row.node,
        boot: row.boot.clone(),
        invoked_at_ms: 0,
        generation: Some(seen.unwrap_or(row.generation)),
        proof: Proof::Admin,
        pod_gone: false,
        key,
    })
}

/// Promise (R3): the DEL of the old sandbox comes, and comes again, when its successor is bound, on the same machine and on another.
#[test]
fn r3_del_after_the_successor() {
    finds(plan(), BY_NAME, "A2", |script| {
        let (fixed, address) = script.start(FIXED, 0)?;
        let (ordinary, _) = script.start(ORDINARY, 0)?;
        for old in [fixed, ordinary] {
            script.end(old);
        }
        let (_, now) = script.start(FIXED, 1)?;
        same(&address, &now)?;
        script.start(ORDINARY, 0)?;
        for old in [fixed, ordinary] {
            script.say_deleted(old);
        }
        script.wait(50)
    });
}

/// A machine reaches nobody, and its pod is forced onto the other one.
fn cut_off(script: &mut Script) -> Went {
    let (_, address) = script.start(FIXED, 0)?;
    script.wait(100)?;
    script.reaches_only(0, None);
    let (_, now) = script.start(FIXED, 1)?;
    same(&address, &now)
}

/// Promise (R4): a machine that is cut off is silent before its pod's address is used elsewhere, and after it is back.
/// Negative control: one that falls silent too late is found.
#[test]
fn r4_cut_off_machine() {
    holds(&with_sessions(plan()), cut_off);
    let mut late = with_sessions(plan());
    late.sessions = Some(Times {
        fence_after_ms: 60_000,
        ..Times::of_ttl(3_000)
    });
    breaks(&late, "A10", cut_off);
}

/// Promise (R4): a leader that stood still, and was deposed meanwhile, confirms no session when it goes on, though a machine reaches only it.
#[test]
fn r4_deposed_leader() {
    let alone = Bug::Server(Server::RenewedAlone);
    finds(with_sessions(plan()), alone, "A10", |script| {
        script.start(FIXED, 0)?;
        script.wait(100)?;
        let leader = script.leader()?;
        script.reaches_only(0, Some(leader));
        script.isolate(leader);
        script.freeze(leader, 10_000);
        script.start(FIXED, 1)?;
        // The leader soon notices its pause, so a fresh renewal must be waiting when it goes on.
        script.await_renewal(0)?;
        script.freeze(leader, 1);
        script.wait(100)
    });
}

/// Promise (R5): after a reboot the DELs of the old sandboxes come when the new ones are bound, and end nothing.
#[test]
fn r5_dels_after_a_reboot() {
    finds(plan(), BY_NAME, "A2", |script| {
        let (fixed, address) = script.start(FIXED, 0)?;
        let (ordinary, _) = script.start(ORDINARY, 0)?;
        script.reboot(0);
        let (_, now) = script.live(FIXED)?;
        same(&address, &now)?;
        script.live(ORDINARY)?;
        for old in [fixed, ordinary] {
            script.say_deleted(old);
        }
        script.wait(50)
    });
}

/// Promise (R6): a collector that saw a bind ends no later one of the same container.
#[test]
fn r6_collection_of_what_was_seen() {
    let ignored = Bug::Ledger(Ledger::GenerationIgnored);
    finds(plan(), ignored, "A2", |script| {
        let (old, _) = script.start(ORDINARY, 0)?;
        let seen = script.ledger().allocation(&script.key(old));
        let seen = seen.map(|row| row.generation);
        script.start_again(old);
        let (new, _) = script.live(ORDINARY)?;
        script.propose(release(script, new, seen));
        script.wait(50)
    });
}

/// How the leader fails.
#[derive(Clone, Copy, Debug)]
enum Failure {
    /// The power goes, so many moments after the successor was made: DEL, two seconds for the link, bind.
    Crash(u64),
    /// It is heard and hears nobody, so many moments after an ordinary pod was made, and gives up while its callers wait.
    Deaf(u64),
}

/// The leader fails in a hand-over, while an ordinary pod comes.
fn fail_over(failure: Failure) -> impl Fn(&mut Script) -> Went {
    move |script| {
        let (old, address) = script.start(FIXED, 0)?;
        script.end(old);
        script.schedule(FIXED, 1);
        let leader = script.leader()?;
        match failure {
            Failure::Crash(moment) => {
                script.wait(moment)?;
                script.schedule(ORDINARY, 0);
                script.wait(moment % 5)?;
                script.crash(leader)?;
            }
            Failure::Deaf(moment) => {
                script.schedule(ORDINARY, 0);
                script.wait(moment)?;
                script.deafen(leader);
            }
        }
        let (_, now) = script.live(FIXED)?;
        same(&address, &now)
    }
}

/// Promise (R7): the leader fails in the middle of a hand-over, whenever that is; the pod gets its address, an ordinary one an address of its
/// own, and nothing leaks.
/// Negative control: members that say "recorded" before it is are found.
#[test]
fn r7_leader_fails_at_each_step() {
    let crashes = (0..130).step_by(13).map(Failure::Crash);
    let deaf = (1..6).map(Failure::Deaf);
    for (seed, failure) in (1..).zip(crashes.chain(deaf)) {
        Script::play(&GROUND, &plan(), seed, fail_over(failure))
            .unwrap_or_else(|broken| panic!("{failure:?}: {broken}"));
    }
    let mut hasty = plan();
    Bug::Replica(Mutant::SendBeforePersist).plant(&mut hasty);
    breaks(&hasty, "R7", fail_over(Failure::Crash(0)));
}

/// Promise (R8): a pod that is scaled away and back has its address, whatever came meanwhile.
#[test]
fn r8_scaled_away_and_back() {
    let released = Bug::Ledger(Ledger::StaticReleasedOnDelete);
    finds(plan(), released, "A3", |script| {
        let (last, address) = script.start(FIXED, 0)?;
        script.end(last);
        for stranger in 4..8 {
            script.start(stranger, stranger % 2)?;
        }
        let (_, now) = script.start(FIXED, 1)?;
        same(&address, &now)
    });
}

/// Promise (R9): nobody gets one family where the network has two, not even who asks for it.
#[test]
fn r9_half_a_pair() {
    let half = Bug::Ledger(Ledger::HalfPair);
    finds(plan(), half, "A16", |script| {
        let (seen, _) = script.start(ORDINARY, 0)?;
        let row = script.ledger().allocation(&script.key(seen));
        let row = (**row.expect("it is bound")).clone();
        let both = script.ledger().vswitches().find(|row| row.ipv6.is_some());
        let both = both.expect("there is one").id;
        let mut key = script.key(seen);
        key.container = ContainerId::new("half").expect("a name");
        script.propose(Command::Bind(Bind {
            key: key.into(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: row.invoked_at_ms + 1,
            pod: PodIdentity {
                uid: PodUid::new("another").expect("a name"),
                ..row.pod
            },
            vswitch: both,
            eni: None,
            addresses: vec!["203.0.113.5".parse().expect("an address")],
            claim: BindClaim::None,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }));
        script.wait(50)
    });
}

/// As many pods as there are addresses.
const FULL: std::ops::Range<usize> = ORDINARY..ORDINARY + ADDRESSES;

/// Promise (R10): all members' wall clocks jump by an hour, and an address rests as long as ever: the link of its last sandbox may still be up.
#[test]
fn r10_wall_clocks_jump() {
    let mut plan = plan();
    plan.fleet.has_small_network = true;
    let wall = Bug::Server(Server::WallClock);
    finds(plan, wall, "A1", |script| {
        FULL.for_each(|pod| script.schedule(pod, pod % 2));
        let mut sandboxes = Vec::new();
        for pod in FULL {
            sandboxes.push(script.live(pod)?.0);
        }
        script.end(sandboxes[0]);
        let key = script.key(sandboxes[0]);
        script.until_ledger("the release", |ledger| ledger.allocation(&key).is_none())?;
        script.jump(3_600_000);
        // As the leader does whenever anything else is due.
        script.propose(Command::Expire(Expire { limit: 16 }));
        script.start(FULL.end, 0).map(drop)
    });
}
