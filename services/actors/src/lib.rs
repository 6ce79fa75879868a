//! A small actor library. An actor is state that one thread changes, one message at a time. Actors
//! implement this crate's own traits, and an adapter (actix or plain tokio) runs them.
//!
//! This crate knows nothing of addresses, networks or disks. These rules hold under both adapters:
//!
//! * A handler is synchronous and never waits for another actor. A request that must be answered
//!   later carries a [`Reply`] in its message. If the reply is dropped, the caller receives
//!   [`Unanswered`].
//! * A mailbox is bounded. Sending to a full mailbox does not block, but returns the message in
//!   [`Undelivered::Busy`].
//! * An actor ends when it stops itself, when [`Address::stop`] is handled, or when its last
//!   [`Address`] is dropped. The messages left in its mailbox are dropped, together with their
//!   replies.
//! * Addresses and replies may be sent to other threads, but an actor stays on the `LocalSet` on
//!   which it was spawned. All timers follow tokio's clock, so a test can control them by pausing
//!   that clock.

mod actor;
pub use actor::{Actor, Handler};

mod address;
pub use address::{Address, AskError, Recipient, Undelivered};

mod reply;
pub use reply::{Reply, Unanswered, Waiting};

mod context;
pub use context::{Context, Timer};

mod one_timer;
pub use one_timer::OneTimer;

mod clock;
pub use clock::{Clock, ManualClock, MonotonicClock};

mod spawner;
pub use spawner::Spawner;

mod actix;
mod body;
mod plain;
