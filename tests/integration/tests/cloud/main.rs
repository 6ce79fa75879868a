//! Nodes in pools against the simulated cloud: a real server and the cloud's own wire between them.

mod bad_input;
mod calls;
mod classes;
mod differences;
mod drift;
mod ends;
mod foreign;
mod install;
mod kubernetes;
mod many;
mod mishaps;
mod modes;
mod moves;
mod outages;
mod periods;
mod pods;
mod policies;
mod pools;
mod release;
mod remedies;
mod restores;
mod routed;
mod statics;
mod types;
mod vswitches;
mod world;
