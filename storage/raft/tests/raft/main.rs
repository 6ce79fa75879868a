//! Replicas through their public interface: by hand, and with their real threads.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod driver;
mod scripts;
