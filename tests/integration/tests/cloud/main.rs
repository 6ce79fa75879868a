//! Nodes in pools against the simulated cloud: a real server and the cloud's own wire between them.

mod bad_input;
mod calls;
mod classes;
#[cfg(debug_assertions)]
mod costs;
mod differences;
mod drift;
mod drills;
mod ends;
mod foreign;
mod install;
mod kubernetes;
mod many;
mod mishaps;
mod modes;
mod moves;
mod outages;
mod own_groups;
mod parking;
mod periods;
mod pods;
mod policies;
mod pools;
mod release;
mod remedies;
mod replacement;
mod restores;
mod routed;
mod scheduling;
mod statics;
mod terway;
mod types;
mod vswitches;
mod world;
