//! Scripted schedules, each with the planted bug that it must find, and a few random ones.

mod addresses;
mod checker;
mod cold;
mod consensus;
mod egress;
mod fencing;
mod judge;
mod lending;
mod migration;
mod plans;
mod races;
mod rebuilds;
mod restarts;
mod restores;
mod seeds;
mod sessions;
mod slots;
mod static_addresses;
