//! Checks that the code map and the manual's index are whole, and that the packages that pages name
//! exist. berthctl and xtask parse the pages' commands in their own tests.

use crate::links::{links, resolve};
use crate::manifest;
use crate::tree::Tree;

const MANUAL: &str = "deploy/docs/";
const CODE_MAP: &str = "deploy/docs/project/architecture.md";
const SERVICES_INDEX: &str = "services/README.md";
const INDEX: &str = "deploy/docs/README.md";

/// Every member stands in the code map, as `folder/` or `folder`, or has a link in the index of services/.
pub fn code_map(tree: &Tree) -> Vec<String> {
    let (members, page) = match (manifest::members(tree), tree.text(CODE_MAP)) {
        (Ok(members), Some(page)) => (members, page),
        (Err(finding), _) => return vec![finding],
        (_, None) => return vec![format!("{CODE_MAP} is missing")],
    };
    let linked: Vec<String> = links(tree.text(SERVICES_INDEX).unwrap_or_default())
        .filter_map(|link| resolve(SERVICES_INDEX, link.trim_end_matches("/OVERVIEW.md")))
        .collect();
    let named = |folder: &str| {
        page.contains(&format!("`{folder}`"))
            || page.contains(&format!("`{folder}/`"))
            || linked.iter().any(|link| link == folder)
    };
    let missing = members.iter().filter(|member| !named(&member.folder));
    missing
        .map(|member| {
            let list = if member.folder.starts_with("services/") {
                SERVICES_INDEX
            } else {
                CODE_MAP
            };
            format!("{list}: add a row for `{}`", member.folder)
        })
        .collect()
}

/// Every `-p package` of a command names a member of the workspace.
pub fn what_it_names(tree: &Tree) -> Vec<String> {
    if tree.text("README.md").is_none() {
        return vec!["README.md is missing".to_owned()];
    }
    let packages: Vec<String> = manifest::members(tree)
        .map(|members| members.into_iter().map(|member| member.package).collect())
        .unwrap_or_default();
    let mut findings = Vec::new();
    for (page, text) in pages(tree) {
        let commands = text.split(" -p ").skip(1);
        let unknown = commands
            .filter_map(|rest| rest.split([' ', '\n', '`']).next())
            .filter(|package| !packages.iter().any(|known| known == package));
        findings.extend(
            unknown
                .map(|package| format!("{page} names the package {package}, which is not there")),
        );
    }
    findings
}

/// The manual's index links to every page of the manual.
pub fn index(tree: &Tree) -> Vec<String> {
    let listed: Vec<String> = links(tree.text(INDEX).unwrap_or_default())
        .filter_map(|link| resolve(INDEX, link.split('#').next()?))
        .collect();
    pages(tree)
        .map(|(page, _)| page)
        .filter(|page| page.starts_with(MANUAL) && *page != INDEX)
        .filter(|page| !listed.iter().any(|link| link == page))
        .map(|page| format!("{page} is not in the index: add a link to {INDEX}"))
        .collect()
}

/// No measured figure is left to be filled in.
pub fn no_open_figure(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (page, text) in pages(tree) {
        let lines = text.lines().enumerate();
        let open = lines.filter(|(_, line)| line.contains("<!-- figure:"));
        findings.extend(
            open.map(|(at, _)| format!("{page}:{}: a figure is still to be measured", at + 1)),
        );
    }
    findings
}

/// What users read: the README, and the pages that it leads to.
fn pages(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    tree.files()
        .filter(|(path, _)| *path == "README.md" || is_guide(path))
}

fn is_guide(path: &str) -> bool {
    path.starts_with("deploy/") && path.ends_with(".md")
}

#[cfg(test)]
mod tests {
    use super::{code_map, index, no_open_figure, what_it_names};
    use crate::tree::Tree;

    /// Promise (negative control): a member missing from the map, an unknown package and an open figure are found.
    #[test]
    fn untrue_words_are_found() {
        let readme = "run `cargo test -p nobody`, then `cargo test -p p`\n<!-- figure: p50 -->\n";
        let tree = Tree::made_up([
            (
                "Cargo.toml",
                "[workspace]\nmembers = [\"proto\", \"services/a\"]",
            ),
            ("proto/Cargo.toml", "[package]\nname = \"p\""),
            ("proto/src/lib.rs", ""),
            ("services/a/Cargo.toml", "[package]\nname = \"a\""),
            ("README.md", readme),
            (super::CODE_MAP, "| `proto/` | the wire |"),
        ]);
        assert_eq!(
            code_map(&tree),
            ["services/README.md: add a row for `services/a`"]
        );
        let findings = what_it_names(&tree);
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(no_open_figure(&tree).len(), 1);
    }

    /// Promise (negative control): a page that the index lacks is found.
    #[test]
    fn an_unlisted_page_is_found() {
        let tree = Tree::made_up([
            ("deploy/docs/README.md", "[a](use/a.md#why)"),
            ("deploy/docs/use/a.md", ""),
            ("deploy/docs/use/b.md", ""),
        ]);
        let unlisted = index(&tree);
        assert!(
            unlisted.len() == 1 && unlisted[0].contains("b.md"),
            "{unlisted:?}"
        );
    }
}
