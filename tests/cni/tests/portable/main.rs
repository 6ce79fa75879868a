//! The plugin and the agent as real processes, without root.

mod agent;
mod conversations;
mod generated;
mod samples;
mod take_over;
mod without_leader;
