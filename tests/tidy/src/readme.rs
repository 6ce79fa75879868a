//! The code map is whole, and what the README and the pages in deploy/ name is there. (Its `berthctl` and `cargo xtask` lines are parsed by
//! those programs' own tests.)

use crate::manifest;
use crate::tree::Tree;

const MANUAL: &str = "deploy/docs/";
const CODE_MAP: &str = "deploy/docs/architecture.md";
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

/// Every relative link, and every `-p package` of a command, names something that is there.
pub fn what_it_names(tree: &Tree) -> Vec<String> {
    if tree.text("README.md").is_none() {
        return vec!["README.md is missing".to_owned()];
    }
    let packages: Vec<String> = manifest::members(tree)
        .map(|members| members.into_iter().map(|member| member.package).collect())
        .unwrap_or_default();
    let mut findings = Vec::new();
    for (page, text) in pages(tree) {
        let targets =
            links(text).filter(|target| !target.contains("://") && !target.starts_with('#'));
        let dead = targets
            .map(|target| target.split('#').next().unwrap_or(target))
            .filter(|path| !leads_somewhere(tree, page, path));
        findings.extend(dead.map(|path| format!("{page} links to {path}, which is not there")));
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

/// Every link to a section of a page names one of that page's headings.
pub fn sections(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (page, text) in tree.files().filter(|(path, _)| path.ends_with(".md")) {
        let local = links(text).filter(|link| !link.contains("://"));
        for (file, section) in local.filter_map(|link| link.split_once('#')) {
            let path = match file {
                "" => Some(page.to_owned()),
                _ => resolve(page, file),
            };
            let target = path.filter(|path| path.ends_with(".md"));
            let target = target.and_then(|path| tree.text(&path));
            if target.is_some_and(|target| !anchors(target).any(|anchor| anchor == section)) {
                findings.push(format!(
                    "{page} links to {file}#{section}, but that page has no such heading"
                ));
            }
        }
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

/// Whether a link on that page, relative to its folder, names a file or a folder.
fn leads_somewhere(tree: &Tree, page: &str, link: &str) -> bool {
    resolve(page, link).is_some_and(|path| {
        let inside = format!("{path}/");
        tree.files()
            .any(|(file, _)| file == path || file.starts_with(&inside))
    })
}

/// A link's path from the repository's root; none if it leaves the repository.
fn resolve(page: &str, link: &str) -> Option<String> {
    let mut folders: Vec<&str> = page.split('/').collect();
    folders.pop();
    for part in link.trim_end_matches('/').split('/') {
        match part {
            ".." if folders.pop().is_none() => return None,
            ".." | "." => {}
            name => folders.push(name),
        }
    }
    Some(folders.join("/"))
}

/// The anchors that GitHub makes of a page's headings.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let is_kept = |letter: &char| letter.is_alphanumeric() || "-_".contains(*letter);
        title.replace(' ', "-").chars().filter(is_kept).collect()
    })
}

/// The targets of `[text](target)`.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
}

#[cfg(test)]
mod tests {
    use super::{code_map, index, no_open_figure, sections, what_it_names};
    use crate::tree::Tree;

    /// Promise (negative control): a member missing from the map, a dead link, an unknown package and an open figure are found.
    #[test]
    fn untrue_words_are_found() {
        let readme = "see [this](services/gone.md) and [that](proto/src/lib.rs#x)\n\
                      run `cargo test -p nobody`, then `cargo test -p p`\n<!-- figure: p50 -->\n";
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
            ("deploy/guide.md", "[up](../README.md), [beside](README.md)"),
        ]);
        assert_eq!(
            code_map(&tree),
            ["services/README.md: add a row for `services/a`"]
        );
        let findings = what_it_names(&tree);
        assert_eq!(findings.len(), 3, "{findings:?}");
        assert_eq!(no_open_figure(&tree).len(), 1);
    }

    /// Promise (negative control): a link to a heading that is gone, and a page that the index lacks, are found.
    #[test]
    fn lost_sections_and_pages_are_found() {
        let tree = Tree::made_up([
            (
                "deploy/docs/README.md",
                "[a](a.md#why-not-berthctl), [b](a.md#comment)",
            ),
            (
                "deploy/docs/a.md",
                "## Why not `berthctl`?\n```sh\n# comment\n```\n",
            ),
            ("deploy/docs/b.md", "# Here\n[up](#here)"),
        ]);
        let (lost, unlisted) = (sections(&tree), index(&tree));
        assert!(lost.len() == 1 && lost[0].contains("#comment"), "{lost:?}");
        assert!(
            unlisted.len() == 1 && unlisted[0].contains("b.md"),
            "{unlisted:?}"
        );
    }
}
