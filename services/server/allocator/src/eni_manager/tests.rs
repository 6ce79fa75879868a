//! The EniManager's state by hand: a ledger of its own decides what it proposes.

mod claims;
mod declared;
mod default_vswitch;
mod ends;
mod interfaces;
mod last_slot;
mod life_cycle;
mod machines;
mod operator_away;
mod order;
mod pod_networkings;
mod pools;
mod shared;
mod world;
