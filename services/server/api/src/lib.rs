//! The gRPC services: [`grpc`] for clients, and [`peer`] for the traffic between replicas.
//!
//! Knows nothing of configuration or of the process.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod grpc;
pub mod peer;
