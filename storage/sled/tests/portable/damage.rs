//! Damaged, emptied, foreign and busy data directories: each is refused with its reason, none gives wrong data.

mod directory;
mod flips;
mod forged;
