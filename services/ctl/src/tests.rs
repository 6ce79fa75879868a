//! Tests that span all commands. Those that run the program are in the crate's `tests` folder.

mod readme;
mod rendering;
