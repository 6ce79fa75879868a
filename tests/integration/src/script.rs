//! A cluster without load, where the test makes each call itself and so decides which call meets a fault.
//!
//! Member 1 leads, whatever the machine does. Its ticks are long, so it keeps leading without a quorum, and refuses to vote.
//! The link between the two others is cut, so they cannot elect anybody until the test lets them.

use crate::check::check;
use crate::ground::{Cut, Disturbed, Ground, Setup};
use crate::load::{BOOT, Caller, Recorder, Shared, prepare};
use crate::record::{Answer, Attachment, Call, Read};
use crate::run::{Ended, Folder, fetch, fetch_from_leader};
use berth_testkit::polling::wait_within;
use std::sync::Arc;
use std::time::Duration;

pub const LEADER: usize = 1;
pub const FOLLOWERS: [usize; 2] = [2, 3];
pub const ANY_MEMBER: [usize; 3] = [1, 2, 3];

/// A leader notices a lost quorum after 10 to 20 ticks. Its heartbeats are two ticks apart, but each read sends one too.
const LEADER_TICK: Duration = Duration::from_secs(3);
/// No cooling ends by itself during a test.
const COOLING_MS: u64 = 1_800_000;
/// The deadline of one call.
const CALL_WITHIN: Duration = Duration::from_secs(2);

pub struct Script {
    /// Dropped before the namespace that has its rules.
    followers_apart: Option<Disturbed>,
    pub ground: Ground,
    shared: Arc<Shared>,
    folder: Folder,
}

impl Script {
    /// Each member with its own setup.
    pub fn start(setup: impl Fn(usize) -> Setup) -> Self {
        Self::with_leader_tick(LEADER_TICK, setup)
    }

    /// The leader has this tick until it is restarted.
    pub fn with_leader_tick(tick: Duration, setup: impl Fn(usize) -> Setup) -> Self {
        // On a busy disk, the leader would hand over because of its slow syncs.
        let folder = Folder::in_memory();
        let ground = Ground::start(folder.path(), |number| Setup {
            first_tick: (number == LEADER).then_some(tick),
            ..setup(number)
        });
        let shared = Arc::new(Shared::new(0, Recorder::default()));
        ground.network().ask(|| prepare(&shared, COOLING_MS));
        ground.await_whole();
        let apart = ground.until("member 1 to take over", || {
            // If the transfer fails, the cut ends, because the two may need an election.
            let leader = ground.await_leader();
            let apart = Disturbed::cut(&ground.members[1], &Cut::From(vec![3]));
            ground.ask_for_transfer(leader, LEADER);
            wait_within(CALL_WITHIN, || ground.is_led_by(LEADER)).map(|()| apart)
        });
        let script = Self {
            followers_apart: Some(apart),
            ground,
            shared,
            folder,
        };
        script.await_applied(script.add(&[LEADER], &script.sandbox()));
        script
    }

    /// From now on the followers can elect one of them, and soon will.
    pub fn allow_elections(&mut self) {
        self.followers_apart = None;
    }

    /// Restarts the followers with long ticks too. With short ones they campaign between two heartbeats, and ignore a hand-over.
    pub fn allow_hand_overs(&mut self) {
        let tick_ms = LEADER_TICK.as_millis().to_string();
        for number in FOLLOWERS {
            let member = self.ground.member(number);
            member.kill();
            member.start(&["--tick-ms", &tick_ms]);
        }
        self.followers_apart = None;
        self.await_applied(self.add(&[LEADER], &self.sandbox()));
    }

    /// A sandbox of a new pod.
    pub fn sandbox(&self) -> Attachment {
        let now = self.shared.recorder.boot_clock_ms();
        Attachment {
            key: format!("default/pods/sandbox-{now}/eth0"),
            pod: format!("shop/web-{now}"),
            uid: format!("uid-{now}"),
            node: "worker-1".into(),
            boot: BOOT.into(),
            invoked_at_ms: now,
        }
    }

    pub fn recorder(&self) -> &Recorder {
        &self.shared.recorder
    }

    /// Asks these members in turn, once each, until one serves the call. The error has the answers of all.
    pub fn try_call(&self, members: &[usize], call: &Call) -> Result<Answer, Vec<Answer>> {
        self.ground.network().ask(|| async {
            let mut caller = Caller::new(&self.shared, "script", 0);
            let now = self.shared.recorder.boot_clock_ms();
            let mut failures = Vec::new();
            for number in members {
                let answer = caller.at(number - 1, call.clone(), now, CALL_WITHIN).await;
                if answer.revision().is_some() {
                    return Ok(answer);
                }
                failures.push(answer);
            }
            Err(failures)
        })
    }

    /// Repeats the call, as a client does, until one of these members serves it.
    #[track_caller]
    pub fn call(&self, members: &[usize], call: &Call) -> Answer {
        self.ground
            .until(&format!("{call:?}"), || self.try_call(members, call))
    }

    /// An ADD that one of these members serves, and the revision of its answer.
    #[track_caller]
    pub fn add(&self, members: &[usize], sandbox: &Attachment) -> u64 {
        self.call(members, &add(sandbox))
            .revision()
            .expect("it was served")
    }

    /// Whether one of these members serves a new pod within this time.
    pub fn serves_within(&self, members: &[usize], limit: Duration) -> bool {
        let call = add(&self.sandbox());
        wait_within(limit, || self.try_call(members, &call)).is_ok()
    }

    /// Makes an entry in the log that takes no address.
    pub fn write(&self) {
        let attachment = self.sandbox();
        self.call(&ANY_MEMBER, &Call::Delete { attachment });
    }

    /// Waits until all members have written and applied this revision.
    pub fn await_applied(&self, revision: u64) {
        self.ground.until("all members to apply a revision", || {
            // The next entry tells the followers what is committed, long before a heartbeat would.
            self.write();
            let mut views = self.ground.views().into_iter();
            views.all(|view| view.is_some_and(|view| view.revision >= revision))
        });
    }

    /// All members must come to the same end, and the record is checked.
    pub fn finish(mut self) -> Ended {
        self.allow_elections();
        self.ground.await_whole();
        let mut record = self.recorder().record();
        fetch(&self.ground, &mut record);
        drop(self.ground);
        Ended::of(record, self.folder)
    }

    /// Ends a negative control: the checker must find this rule broken, given the history of the newest leader.
    #[track_caller]
    pub fn assert_breaks(self, rule: &str) {
        let mut record = self.recorder().record();
        fetch_from_leader(&self.ground, &mut record);
        let verdict = check(&record);
        println!("{}", verdict.summary());
        assert!(verdict.breaks(rule), "{rule} is not broken: {verdict}");
    }
}

/// An ADD for any address.
pub fn add(sandbox: &Attachment) -> Call {
    Call::Add {
        attachment: sandbox.clone(),
        requested: Vec::new(),
    }
}

/// A read that needs a quorum.
pub fn read() -> Call {
    Call::Read(Read::VSwitch {
        name: "pods".into(),
    })
}
