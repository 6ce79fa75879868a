//! The checks of the repository that need no tools.

mod manual;
mod structure;
