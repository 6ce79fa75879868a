//! The load tester against fake servers and small programs.

mod counting;
mod fake;
mod generated;
mod plugins;
mod ready;
