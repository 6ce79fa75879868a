//! Checks that no unit test stands in a library whose unit tests are not built.
//!
//! Such a library has `test = false` in its manifest, so that it is not compiled twice.

use toml::{Table, Value};

use crate::manifest;
use crate::tree::Tree;

/// Finds the files whose unit tests would never run.
pub fn all_built(tree: &Tree) -> Vec<String> {
    let members = match manifest::members(tree) {
        Ok(members) => members,
        Err(finding) => return vec![finding],
    };
    let unbuilt = members
        .iter()
        .filter(|member| skips_unit_tests(tree, &member.folder));
    let sources = Vec::from_iter(unbuilt.map(|member| format!("{}/src/", member.folder)));
    let lost = tree.rust().filter(|(path, text)| {
        sources.iter().any(|folder| path.starts_with(folder)) && text.contains("#[cfg(test)]")
    });
    lost.map(|(path, _)| {
        format!(
            "{path}: move its tests into the crate's tests/, or remove `test = false` from [lib]"
        )
    })
    .collect()
}

fn skips_unit_tests(tree: &Tree, folder: &str) -> bool {
    let text = tree
        .text(&format!("{folder}/Cargo.toml"))
        .unwrap_or_default();
    let manifest: Table = text.parse().unwrap_or_default();
    manifest.get("lib").and_then(|lib| lib.get("test")) == Some(&Value::Boolean(false))
}

#[cfg(test)]
mod tests {
    use super::all_built;
    use crate::tree::Tree;

    /// Promise (negative control): a unit test is found only where it would not be built.
    #[test]
    fn a_lost_test_is_found() {
        for (is_built, findings) in [(true, 0), (false, 1)] {
            let manifest = format!("[package]\nname = \"a\"\n[lib]\ntest = {is_built}");
            let tree = Tree::made_up([
                ("Cargo.toml", "[workspace]\nmembers = [\"a\"]"),
                ("a/Cargo.toml", &manifest),
                ("a/src/lib.rs", "#[cfg(test)]\nmod tests;"),
            ]);
            assert_eq!(all_built(&tree).len(), findings);
        }
    }
}
