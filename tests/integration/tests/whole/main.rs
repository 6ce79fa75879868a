//! Whole programs together: `berth-cni`, `berthctl` and the client against real `berthd` processes.

mod administration;
mod collector;
mod golden;
mod hand_over;
mod load_test;
mod paging;
mod plugins;
mod programs;
mod replay;
mod storm;
mod tls;
mod tolerance;
mod trace;
mod upgrade;
