//! `cargo xtask demo`, as a newcomer uses it.

mod first_process;
mod leaves_nothing;
mod pages;
