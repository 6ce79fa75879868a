//! Whole replicas, simulated and real: what their clients saw, and whether all of it can be true.
//!
//! Knows nothing of how they are made inside; `berth-testkit` starts them.

pub mod check;
pub mod record;
pub mod replay;

pub mod ground;
pub mod load;
pub mod nemesis;
pub mod power;
pub mod run;
pub mod script;
pub mod soak;
