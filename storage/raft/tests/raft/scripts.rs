//! Replicas driven by hand: every message, write and tick is one line of a script. For what is too rare for the seeds of
//! `tests/sim`. Each script also runs with the defect that it is there for, and must then fail.

mod border;
mod elections;
mod hand;
mod joint;
mod leaders;
mod members;
mod reads;
mod snapshots;
mod starts;
