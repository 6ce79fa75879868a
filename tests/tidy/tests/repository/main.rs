//! The checks of the repository that need no tools.

mod manual;
mod structure;

use berth_tidy::tree::Tree;
use std::sync::LazyLock;

/// Returns the repository's files, which are read only once for all tests.
fn repository() -> &'static Tree {
    static TREE: LazyLock<Tree> =
        LazyLock::new(|| Tree::of_this_repository().expect("the repository can be read"));
    &TREE
}
