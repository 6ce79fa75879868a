//! The server's gRPC services: [`grpc`] serves clients, and [`peer`] carries the traffic between
//! replicas.
//!
//! This crate knows nothing of the server's configuration or of the process that runs it.

// Forbid `println!` and `eprintln!`, which panic if their output pipe is closed. Use
// berth_conventions::output instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod grpc;
pub mod peer;
