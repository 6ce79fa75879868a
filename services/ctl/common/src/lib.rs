//! The code that all of `berthctl`'s commands share: the connection to the servers, errors, common
//! options, the output formats, and the tables that show the API's messages.
//!
//! Read `output.rs` first. It defines `Document`, the trait that every command's result implements.
//!
//! The crate knows nothing of how a command does its work. It only displays the command's result.

// `println!` and `eprintln!` panic if the output pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod addresses;
pub mod connection;
pub mod error;
pub mod kubernetes;
pub mod options;
pub mod output;
pub mod session;
pub mod time;
mod variant;
pub use variant::variant;
