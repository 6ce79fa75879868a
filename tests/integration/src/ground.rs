//! Three servers as real processes, each in a network namespace of its own, on one bridge; and a namespace for clients.
//! Everything is gone when the value goes, also when a test fails. The machine's own network is not touched.

mod disturb;
mod member;
mod network;

pub use disturb::{Cut, Disturbed};
pub use member::{Member, Setup};
pub use network::{Network, address};

use berth_testkit::polling::{Condition, PATIENCE, wait_within};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// How many servers a cluster has here.
pub const MEMBERS: usize = 3;

/// A running cluster. The members go before the network.
pub struct Ground {
    /// In order of their numbers, 1 to 3.
    pub members: Vec<Member>,
    network: Network,
    folder: PathBuf,
}

/// What a member says of itself.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub id: u64,
    /// Whom it follows; 0 = it knows nobody.
    pub leader: u64,
    pub term: u64,
    /// How far it has applied.
    pub revision: u64,
    /// How far its history is durable.
    pub history: u64,
    /// Who takes part, as it knows, and whether with a vote.
    pub votes: BTreeMap<u64, bool>,
    /// How many members its ledger has registered, each with its store.
    pub registered: usize,
    /// A change of who votes is half done: those before and those after have to agree.
    pub changing: bool,
}

// === impl Ground ===

impl Ground {
    /// A new cluster whose data and logs are in `folder`; each member with its own setup.
    pub fn start(folder: &Path, setup: impl Fn(usize) -> Setup) -> Self {
        let ground = Self::begin(folder, setup, &["--bootstrap"]);
        // Before that, an emptied member could pass for a new one.
        ground.until("all members to know each other's stores", || {
            let mut views = ground.views().into_iter();
            views.all(|view| view.is_some_and(|view| view.registered == MEMBERS))
        });
        ground
    }

    /// One that was begun before, on its data. Nothing is waited for.
    pub fn resume(folder: &Path, setup: impl Fn(usize) -> Setup) -> Self {
        Self::begin(folder, setup, &[])
    }

    fn begin(folder: &Path, setup: impl Fn(usize) -> Setup, flags: &[&str]) -> Self {
        let network = Network::new();
        let mut members = Vec::new();
        for number in 1..=MEMBERS {
            let mut member = Member::new(number, network.namespace(number), folder, setup(number));
            member.start(flags);
            members.push(member);
        }
        let folder = folder.to_owned();
        Self {
            members,
            network,
            folder,
        }
    }

    /// Where clients live.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Where data and logs are.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// What each member says of itself; none = it says nothing.
    pub fn views(&self) -> Vec<Option<View>> {
        self.network.ask(|| async {
            let all = tokio::join!(network::view(1), network::view(2), network::view(3));
            vec![all.0, all.1, all.2]
        })
    }

    /// The number and the view of the leader of the newest term that somebody leads.
    pub fn leader(&self) -> Option<(usize, View)> {
        let views = (1..).zip(self.views());
        views
            .filter_map(|(number, view)| Some((number, view?)))
            .filter(|(_, view)| view.leader == view.id && view.id != 0)
            .max_by_key(|(_, view)| view.term)
    }

    pub fn is_led_by(&self, number: usize) -> bool {
        self.leader().is_some_and(|(leader, _)| leader == number)
    }

    /// Whether there is a leader, and it is not this member.
    pub fn is_led_by_other_than(&self, number: usize) -> bool {
        self.leader().is_some_and(|(leader, _)| leader != number)
    }

    /// The leader's number, waited for.
    pub fn await_leader(&self) -> usize {
        self.until("a leader", || self.leader()).0
    }

    /// Asks a member to hand its leadership to another. Only the views show whether it did.
    pub fn ask_for_transfer(&self, from: usize, to: usize) {
        self.network.ask(|| network::transfer(from, to));
    }

    /// Until all members run, know one leader, are as far as it was, and all of them vote, and nobody else, those before no more: a
    /// member that joined in the place of another is no help before that.
    pub fn await_whole(&self) {
        let target = self.until("a leader", || self.leader()).1.revision;
        self.until("all members caught up, each with a vote", || {
            let views: Option<Vec<View>> = self.views().into_iter().collect();
            let views = views.unwrap_or_default();
            let all: BTreeMap<u64, bool> = views.iter().map(|view| (view.id, true)).collect();
            let is_whole = |view: &View| {
                let settled = view.votes == all && !view.changing;
                view.leader != 0 && view.history >= target && settled
            };
            !views.is_empty() && views.iter().all(is_whole)
        });
    }

    /// Waits for a condition; panics with what the members said last.
    #[track_caller]
    pub fn until<C: Condition>(&self, what: &str, check: impl FnMut() -> C) -> C::Value {
        match wait_within(PATIENCE, check) {
            Ok(value) => value,
            Err(last) => {
                let tails: Vec<String> = self.members.iter().map(Member::log_tail).collect();
                panic!(
                    "timed out waiting for {what}; the last check gave {last}; the members said:\n{}",
                    tails.join("\n---\n")
                );
            }
        }
    }

    /// Member by number, 1 to 3.
    pub fn member(&mut self, number: usize) -> &mut Member {
        &mut self.members[number - 1]
    }
}
