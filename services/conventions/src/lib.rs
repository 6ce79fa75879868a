//! Names, input parsers and output helpers that all of Berth's programs share, so that they behave
//! consistently.
//!
//! This crate knows nothing of Berth's other crates, and makes no network calls.

#![warn(missing_docs)]
// `println!` and `eprintln!` panic if the output pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod annotations;
pub mod atomic_file;
pub mod beside;
pub mod change_reason;
pub mod conf_dir;
pub mod conflist_removal;
pub mod generated_claim;
pub mod input;
pub mod installation;
pub mod kind;
pub mod machine;
pub mod nodes;
pub mod output;
pub mod reason;
pub mod rebuild;
pub mod resources;
pub mod terway;
