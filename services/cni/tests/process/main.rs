//! The program as a process, without any server.

mod beside;
mod start;
