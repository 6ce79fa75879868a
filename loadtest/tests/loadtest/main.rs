//! The load tester against fake servers.

mod counting;
mod fake;
