//! `cargo xtask demo`, as a newcomer uses it.

mod leaves_nothing;
mod pages;
