//! Whole replicas: one on a disk, three that talk through memory.

mod cluster;
mod guard;
mod joining;
mod lending;
mod machine_id;
mod named;
mod next_address;
mod one;
mod provisional;
mod reimaged;
mod samples;
mod sessions;
mod three;
mod versions;
mod wiped;
mod zones;
