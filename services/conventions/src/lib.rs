//! What Berth's programs must spell, read and print alike: shared names, and the forms of people's input.
//!
//! Knows nothing of Berth's other crates, and makes no call.

#![warn(missing_docs)]
// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod annotations;
pub mod beside;
pub mod conf_dir;
pub mod generated_claim;
pub mod input;
pub mod machine;
pub mod nodes;
pub mod output;
pub mod reason;
pub mod rebuild;
pub mod resources;
pub mod terway;
