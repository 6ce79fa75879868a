//! Checks that programs of consecutive releases can talk to each other.
//!
//! A release keeps the meaning of the previous release's messages (`wire`). To show what that does
//! for programs, a proxy stands between them (`shape`). It makes each side look older, by dropping
//! the fields that the previous release lacks, or newer, by adding fields that nobody knows yet.

mod members;
mod programs;
mod proxy;
mod shape;
mod wire;
