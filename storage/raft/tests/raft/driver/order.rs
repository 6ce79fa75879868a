//! The order in which the driver passes on the replica's outputs.

use berth_raft::counter::Counter;
use berth_raft::driver::seat::{NextCommand, Seat};
use berth_raft::memory::Memory;
use berth_raft::replica::input::Input;
use berth_raft::replica::output::Output;
use berth_raft::state_machine::StateMachine;
use std::sync::mpsc::channel;

/// Promise: the sink gets an applied entry before any read can see that entry.
#[test]
fn a_read_is_answered_after_the_events_that_it_sees() {
    let (to_test, steps) = channel();
    let from_sink = to_test.clone();
    let (handle, seat) = Seat::<Counter>::new(8);
    let mut seat = seat.with_sink(Box::new(move |_| from_sink.send("event").unwrap()));
    let query = Box::new(move |_: Result<&Counter, _>| to_test.send("read").unwrap());
    handle.read(query).unwrap();

    let mut machine = Counter::default();
    let next = seat.next(&machine, || unreachable!(), &Memory::default());
    let NextCommand::Replica(Input::Read(id)) = next else {
        panic!("no read: {next:?}")
    };
    let applied = Output::<Counter>::Applied {
        index: 1,
        term: 1,
        effect: machine.apply(1, &1_u64.to_be_bytes()).unwrap(),
    };
    seat.deliver_outputs(vec![applied, Output::ReadReady { id, index: 1 }], &machine);
    assert_eq!(Vec::from_iter(steps.try_iter()), ["event", "read"]);
}
