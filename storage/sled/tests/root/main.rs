//! The store on disks that fill up or lose power. Needs root, /dev/fuse and loop devices.

#![allow(clippy::unwrap_used)] // in a test an unwrap is the failure

mod disk;
mod disk_full;
mod power_cut;
