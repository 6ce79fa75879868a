//! The shipped replica, ledger, actors and journal of one to five members in one process and one thread, under seeds of
//! trouble. What must hold is checked from outside, by code that shares nothing with the ledger.
//!
//! Knows nothing of gRPC, sled or real time: it stands where the door would stand, above the gate. Read `OVERVIEW.md`.

#![cfg(feature = "planted")]

pub mod plan;

pub mod run;

pub mod script;

pub mod static_addresses;

pub mod swarm;

pub mod planted;

mod panics;

pub mod world;

mod cluster;

mod server;

mod history;

mod audit;

mod dataplane;

mod facts;

mod objects;

mod fleet;
mod guarded;

mod admin;

mod desk;

mod wire;

mod call;

mod cloud;

mod answer;

mod oracle;

mod rebuild;

pub mod make;
