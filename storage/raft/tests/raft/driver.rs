//! The real threads: three members in one process, with memory for disks and function calls for a network.

mod order;
mod resume;
mod shutdown;

use berth_raft::counter::Counter;
use berth_raft::driver::event::{Event, Stopped};
use berth_raft::driver::handle::Handle;
use berth_raft::driver::source::{FetchError, SnapshotSource};
use berth_raft::driver::{Parts, Running, run};
use berth_raft::log_store::{self, Batch, Loaded, LogStore, SnapshotMeta};
use berth_raft::memory::Memory;
use berth_raft::options::{ENTRY_BYTES_MAX, Options};
use berth_raft::replica::Fatal;
use berth_raft::replica::input::Change;
use berth_raft::replica::output::{DropReason, ReadRefused};
use berth_raft::start::{BOOTSTRAP_TERM, Start};
use berth_raft::status::{Role, Sender, Status};
use berth_raft::transport::Transport;
use berth_testkit_core::polling::{PATIENCE, wait_for};
use bytes::Bytes;
use parking_lot::Mutex;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

type Members = Arc<Mutex<BTreeMap<u64, Handle<Counter>>>>;

const SNAPSHOT_EVERY_ENTRIES: u64 = 20;

struct Calls {
    me: u64,
    members: Members,
}

impl Transport for Calls {
    fn send(&mut self, to: u64, messages: Vec<Bytes>) {
        let from = Sender {
            member: self.me,
            store: [self.me as u8; 16],
        };
        let target = self.members.lock().get(&to).cloned();
        let delivered = target.is_some_and(|target| target.receive(from, messages).is_ok());
        if !delivered && let Some(own) = self.members.lock().get(&self.me) {
            own.unreachable(to).ok();
        }
    }
}

impl SnapshotSource for Calls {
    fn fetch(
        &mut self,
        from: u64,
        meta: &SnapshotMeta,
        first: u32,
        chunk: &mut dyn FnMut(Bytes) -> Result<(), FetchError>,
    ) -> Result<(), FetchError> {
        let gone = || FetchError(Box::from("the member is gone"));
        let source = self.members.lock().get(&from).cloned().ok_or_else(gone)?;
        for number in first..meta.chunks {
            let (sender, receiver) = channel();
            let done = Box::new(move |read| sender.send(read).unwrap());
            source
                .read_chunk(self.me, meta.index, number, done)
                .map_err(|_| gone())?;
            let read = receiver.recv_timeout(PATIENCE).map_err(|_| gone())?;
            chunk(read.map_err(|error| FetchError(Box::new(error)))?)?;
        }
        Ok(())
    }
}

struct Member {
    handle: Handle<Counter>,
    running: Running,
    events: Receiver<Event<Counter>>,
    role: Arc<Mutex<Role>>,
}

fn options(member: u64) -> Options {
    let mut options = Options::new(member, [member as u8; 16], 7);
    // The tests keep the leader that they found, so a busy machine must not cause an election.
    options.tick = Duration::from_millis(100);
    options.election_ticks = 100_000;
    options.snapshot_every_entries = SNAPSHOT_EVERY_ENTRIES;
    options.keep_entries = 5;
    options
}

fn begin<S: LogStore>(members: &Members, options: Options, start: Start, store: S) -> Member {
    let source = Calls {
        me: options.member,
        members: Arc::clone(members),
    };
    begin_with(members, options, start, store, Box::new(source))
}

fn begin_with<S: LogStore>(
    members: &Members,
    options: Options,
    start: Start,
    store: S,
    source: Box<dyn SnapshotSource>,
) -> Member {
    let member = options.member;
    let (sender, events) = channel();
    let role = Arc::new(Mutex::new(Role::default()));
    let seen = Arc::clone(&role);
    let transport = Calls {
        me: member,
        members: Arc::clone(members),
    };
    let (handle, running) = run(Parts {
        options,
        start,
        store,
        machine: Counter::default(),
        transport: Box::new(transport),
        source,
        sink: Box::new(move |turn| {
            for event in turn {
                if let Event::Role(role) = &event {
                    *seen.lock() = *role;
                }
                // A test that has ended does not listen any more.
                sender.send(event).ok();
            }
        }),
    })
    .unwrap();
    handle.set_durable_elsewhere(u64::MAX);
    members.lock().insert(member, handle.clone());
    Member {
        handle,
        running,
        events,
        role,
    }
}

fn three(registry: &Members) -> Vec<Member> {
    let start = Start::Bootstrap {
        members: vec![1, 2, 3],
    };
    let members: Vec<Member> = (1..=3)
        .map(|member| begin(registry, options(member), start.clone(), Memory::new()))
        .collect();
    elect_first(registry);
    wait_until_level(&members[leader(&members)]);
    members
}

fn wait_until_level(leader: &Member) {
    wait_for("every member has the leader's whole log", || {
        let status = status(&leader.handle).1;
        status
            .members
            .iter()
            .all(|member| member.matched == status.last_index)
    });
}

/// No election timeout ever passes, so member 1 is told that member 2 leads and hands over to it.
fn elect_first(registry: &Members) {
    let messages = [MessageType::MsgHeartbeat, MessageType::MsgTimeoutNow].map(|kind| {
        let mut message = Message {
            from: 2,
            to: 1,
            term: BOOTSTRAP_TERM + 1,
            ..Message::default()
        };
        message.set_msg_type(kind);
        Bytes::from(message.write_to_bytes().unwrap())
    });
    let mut second = Calls {
        me: 2,
        members: Arc::clone(registry),
    };
    second.send(1, messages.into());
}

/// Skips events until one fits.
fn next_event<R>(
    events: &Receiver<Event<Counter>>,
    fits: impl FnMut(Event<Counter>) -> Option<R>,
) -> R {
    std::iter::from_fn(|| events.recv_timeout(PATIENCE).ok())
        .find_map(fits)
        .expect("the event comes")
}

fn status(handle: &Handle<Counter>) -> (Counter, Status) {
    let (sender, receiver) = channel();
    handle
        .inspect(Box::new(move |machine, status| {
            sender.send((machine.clone(), status.clone())).unwrap()
        }))
        .unwrap();
    receiver.recv_timeout(PATIENCE).unwrap()
}

fn leader(members: &[Member]) -> usize {
    wait_for("a ready leader", || {
        members.iter().position(|member| member.role.lock().ready)
    })
}

fn read(handle: &Handle<Counter>) -> Result<Counter, ReadRefused> {
    let (sender, receiver) = channel();
    handle
        .read(Box::new(move |machine| {
            sender.send(machine.cloned()).unwrap()
        }))
        .unwrap();
    receiver.recv_timeout(PATIENCE).unwrap()
}

fn number(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_le_bytes())
}

/// Proposes and waits for the effect.
fn put(member: &Member, value: u64) {
    member.handle.propose(number(value)).unwrap();
    next_event(&member.events, |event| {
        matches!(event, Event::Applied { effect, .. } if effect == value).then_some(())
    });
}

/// Proposes to whoever leads, until a leader has applied at least `count` proposals. Returns that leader.
fn fill(members: &[Member], count: u64) -> usize {
    wait_for("enough proposals are applied", || {
        let lead = leader(members);
        let handle = &members[lead].handle;
        handle.propose(number(1)).ok()?;
        (status(handle).0.count >= count).then_some(lead)
    })
}

/// Snapshots have a thread of their own. Waits until no more is due, and the log has lost its beginning.
fn finish_snapshots(member: &Member) {
    wait_for("the last snapshot", || {
        let status = status(&member.handle).1;
        let is_recent = status.applied < status.snapshot?.index + SNAPSHOT_EVERY_ENTRIES;
        (is_recent && !status.is_taking_snapshot && status.first_index > 10).then_some(())
    });
}

/// A cluster that has added member 4, which needs a snapshot.
fn with_a_learner_to_come(registry: &Members) -> Vec<Member> {
    let members = three(registry);
    let lead = leader(&members);
    for value in 0..50 {
        put(&members[lead], value);
    }
    let (sender, receiver) = channel();
    let done = Box::new(move |made: Result<_, _>| sender.send(made.is_ok()).unwrap());
    let add = Change::AddLearner { member: 4 };
    members[lead].handle.change_membership(add, done).unwrap();
    assert!(receiver.recv_timeout(PATIENCE).unwrap());
    finish_snapshots(&members[lead]);
    members
}

fn shut_down(members: Vec<Member>) {
    for member in members {
        member.handle.shutdown();
        member.running.join().unwrap();
        let last = member.events.iter().last();
        assert!(
            matches!(last, Some(Event::Stopped(Stopped::Shutdown))),
            "the last event says why"
        );
    }
}

#[test]
fn three_members_commit_read_and_stop() {
    // Promise: through the real threads a proposal is applied everywhere, a read sees it, and shutdown ends it all.
    let registry = Members::default();
    let members = three(&registry);
    let lead = leader(&members);
    for value in 1..=100 {
        put(&members[lead], value);
    }
    assert_eq!(read(&members[lead].handle).unwrap().sum, 5050);
    let follower = (lead + 1) % 3;
    assert_eq!(
        read(&members[follower].handle).unwrap_err(),
        ReadRefused::NotLeader
    );
    for member in &members {
        wait_for("everybody has everything", || {
            status(&member.handle).0.count == 100
        });
    }
    assert_eq!(status(&members[lead].handle).1.members.len(), 3);
    finish_snapshots(&members[lead]);
    shut_down(members);
}

#[test]
fn a_proposal_that_cannot_be_made_comes_back() {
    // Promise: what a follower or an oversized entry proposes is handed back, never lost and never forwarded.
    let registry = Members::default();
    let members = three(&registry);
    let lead = leader(&members);
    let follower = &members[(lead + 1) % 3];
    follower.handle.propose(number(5)).unwrap();
    let dropped = |member: &Member| {
        next_event(&member.events, |event| match event {
            Event::Dropped { data, reason } => Some((data.len(), reason)),
            _ => None,
        })
    };
    assert_eq!(dropped(follower), (8, DropReason::NotLeader));
    members[lead]
        .handle
        .propose(Bytes::from(vec![0; ENTRY_BYTES_MAX + 1]))
        .unwrap();
    assert_eq!(
        dropped(&members[lead]),
        (ENTRY_BYTES_MAX + 1, DropReason::TooLarge)
    );
    shut_down(members);
}

#[test]
fn a_lost_leader_is_replaced_and_comes_back_with_everything() {
    // Promise: when the leader's process ends the others go on; restarted on its disk it replays and follows.
    let registry = Members::default();
    let stores: Vec<Memory> = (0..3).map(|_| Memory::new()).collect();
    let start = Start::Bootstrap {
        members: vec![1, 2, 3],
    };
    // These members have real elections, so any of them may lead at any time.
    let options = |member| Options {
        election_ticks: 10,
        ..options(member)
    };
    let mut members: Vec<Member> = (1u64..)
        .zip(&stores)
        .map(|(member, store)| begin(&registry, options(member), start.clone(), store.clone()))
        .collect();
    let lead = fill(&members, 1);
    let lost = members.remove(lead);
    let id = lead as u64 + 1;
    registry.lock().remove(&id);
    shut_down(vec![lost]);
    let before = status(&members[leader(&members)].handle).0.count;
    fill(&members, before + 60);
    let back = begin(
        &registry,
        options(id),
        Start::Recover,
        stores[(id - 1) as usize].clone(),
    );
    wait_for("it has caught up", || {
        let own = status(&back.handle).0.count;
        own >= before + 60 && own == status(&members[0].handle).0.count
    });
    members.push(back);
    shut_down(members);
}

#[test]
fn a_newcomer_fetches_its_snapshot_through_the_driver() {
    // Promise: a learner is added, fetches the leader's chunks, is promoted in place of another, which stops by itself.
    let registry = Members::default();
    let mut members = three(&registry);
    let lead = leader(&members);
    for value in 0..50 {
        put(&members[lead], value);
    }
    let change = |change: Change| {
        let (sender, receiver) = channel();
        let done = Box::new(move |made| sender.send(made).unwrap());
        members[lead]
            .handle
            .change_membership(change, done)
            .unwrap();
        receiver.recv_timeout(PATIENCE).unwrap()
    };
    change(Change::AddLearner { member: 4 }).unwrap();
    let newcomer = begin(&registry, options(4), Start::Join, Memory::new());
    wait_for("it has the state", || {
        status(&newcomer.handle).0.count == 50
    });
    let replaced = (lead + 1) % 3;
    // A member that still waits for a snapshot would not hear of its removal.
    wait_until_level(&members[lead]);
    let promote = Change::Promote {
        member: 4,
        replaces: Some(replaced as u64 + 1),
    };
    wait_for("the promotion", || change(promote.clone()).ok());
    let gone = next_event(&members[replaced].events, |event| match event {
        Event::Stopped(stopped) => Some(stopped),
        _ => None,
    });
    assert!(matches!(gone, Stopped::Removed), "{gone:?}");
    let member = members.remove(replaced);
    member.running.join().unwrap();
    members.push(newcomer);
    shut_down(members);
}

#[test]
fn the_leadership_can_be_handed_over() {
    // Promise: a transfer is answered with the new leader, who serves at once.
    let registry = Members::default();
    let members = three(&registry);
    let lead = leader(&members);
    put(&members[lead], 1);
    let new = wait_for("the hand-over", || {
        let (sender, receiver) = channel();
        let done = Box::new(move |result| sender.send(result).unwrap());
        members[lead]
            .handle
            .transfer_leadership(None, done)
            .unwrap();
        receiver.recv_timeout(PATIENCE).unwrap().ok()
    });
    assert_ne!(new, lead as u64 + 1);
    let new = &members[new as usize - 1];
    wait_for("the new leader is ready", || new.role.lock().ready);
    put(new, 2);
    shut_down(members);
}

/// Fails every write once it is told to.
struct Failing {
    inner: Memory,
    fails: Arc<AtomicBool>,
}

impl LogStore for Failing {
    fn load(&mut self) -> Result<Loaded, log_store::Error> {
        self.inner.load()
    }

    fn write(&mut self, batch: &Batch) -> Result<(), log_store::Error> {
        if self.fails.load(Ordering::SeqCst) {
            return Err(log_store::Error {
                doing: "append to the log",
                source: Box::from("input/output error"),
            });
        }
        self.inner.write(batch)
    }

    fn stage_chunk(
        &mut self,
        index: u64,
        number: u32,
        chunk: &[u8],
    ) -> Result<(), log_store::Error> {
        self.inner.stage_chunk(index, number, chunk)
    }

    fn read_chunk(&self, index: u64, number: u32) -> Result<Bytes, log_store::Error> {
        self.inner.read_chunk(index, number)
    }
}

#[test]
fn a_failing_disk_stops_the_replica_before_anything_is_answered() {
    // Promise: a write that failed is never answered and never tried again; the last event is the reason.
    let registry = Members::default();
    let fails = Arc::new(AtomicBool::new(false));
    let store = Failing {
        inner: Memory::new(),
        fails: Arc::clone(&fails),
    };
    let member = begin(
        &registry,
        options(1),
        Start::Bootstrap { members: vec![1] },
        store,
    );
    wait_for("it leads", || member.role.lock().ready);
    put(&member, 1);
    fails.store(true, Ordering::SeqCst);
    member.handle.propose(number(2)).unwrap();
    let stopped = next_event(&member.events, |event| match event {
        Event::Applied { effect, .. } => panic!("{effect} was applied without a disk"),
        Event::Stopped(stopped) => Some(stopped),
        _ => None,
    });
    assert!(
        matches!(stopped, Stopped::Fatal(Fatal::Store(_))),
        "{stopped:?}"
    );
    member.running.join().unwrap();
    assert!(
        member.handle.propose(number(3)).is_err(),
        "nothing is taken any more"
    );
}

#[test]
fn a_lone_member_is_ready_without_waiting() {
    // Promise: one replica leads within its first turn, not after an election timeout of a second or two.
    let registry = Members::default();
    let mut options = options(1);
    options.tick = Duration::from_secs(3600);
    let (sender, events) = channel();
    let calls = || Calls {
        me: 1,
        members: Arc::clone(&registry),
    };
    let (handle, running) = run(Parts {
        options,
        start: Start::Bootstrap { members: vec![1] },
        store: Memory::new(),
        machine: Counter::default(),
        transport: Box::new(calls()),
        source: Box::new(calls()),
        sink: Box::new(move |turn| turn.into_iter().for_each(|event| drop(sender.send(event)))),
    })
    .unwrap();
    next_event(&events, |event| match event {
        Event::Role(role) if role.ready => Some(()),
        _ => None,
    });
    handle.shutdown();
    running.join().unwrap();
}
