//! Checks that links lead somewhere: those on pages, and the manual's paths in messages, alerts,
//! values and comments.

use crate::tree::Tree;

/// Every relative link on a page names a file or folder, and a heading if it has an anchor.
pub fn on_pages(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (page, text) in tree.files().filter(|(path, _)| path.ends_with(".md")) {
        for link in links(text).filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = match file {
                "" => Some(page.to_owned()),
                _ => resolve(page, file),
            };
            if !path.is_some_and(|path| exists(tree, &path, anchor)) {
                findings.push(format!("{page}: correct the dead link {link}"));
            }
        }
    }
    findings
}

/// Every `docs/PAGE.md` in any file names a page of the manual, and a heading if it has an anchor.
pub fn to_the_manual(tree: &Tree) -> Vec<String> {
    let is_in_path = |letter: char| letter.is_ascii_alphanumeric() || "-_./#".contains(letter);
    let mut findings = Vec::new();
    // This crate's own tests name pages that do not exist.
    let files = tree.files();
    for (file, text) in files.filter(|(path, _)| !path.starts_with("tests/tidy/src/")) {
        for rest in text.split("docs/").skip(1) {
            let path = rest.split(|letter| !is_in_path(letter)).next();
            let path = path.unwrap_or_default().trim_end_matches('.');
            let (page, anchor) = path.split_once('#').unwrap_or((path, ""));
            if page.ends_with(".md") && !exists(tree, &format!("deploy/docs/{page}"), anchor) {
                findings.push(format!("{file}: correct the dead path docs/{path}"));
            }
        }
    }
    findings
}

/// Returns true if the path is a file or a folder. If an anchor is given, a page must have it.
fn exists(tree: &Tree, path: &str, anchor: &str) -> bool {
    match tree.text(path) {
        Some(text) if path.ends_with(".md") && !anchor.is_empty() => {
            anchors(text).any(|known| known == anchor)
        }
        Some(_) => true,
        None => {
            let folder = format!("{path}/");
            tree.files().any(|(file, _)| file.starts_with(&folder))
        }
    }
}

/// A link's path from the repository's root; none if it leaves the repository.
pub(crate) fn resolve(page: &str, link: &str) -> Option<String> {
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
pub(crate) fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
}

#[cfg(test)]
mod tests {
    use super::{on_pages, to_the_manual};
    use crate::tree::Tree;

    const PAGE: (&str, &str) = (
        "deploy/docs/use/a.md",
        "## Why not `berthctl`?\n```sh\n# comment\n```\n[up](#why-not-berthctl), [all](../use)",
    );

    /// Promise (negative control): a link to a missing file or heading is found, and no other.
    #[test]
    fn dead_links_are_found() {
        let links = "[a](deploy/docs/use/a.md#comment), [b](deploy/docs/a.md), [c](../outside)";
        let findings = on_pages(&Tree::made_up([PAGE, ("README.md", links)]));
        assert_eq!(findings.len(), 3, "{findings:?}");
    }

    /// Promise (negative control): a message that names a moved page or heading is found.
    #[test]
    fn dead_paths_in_messages_are_found() {
        let code = r#""see deploy/docs/use/a.md.", "docs/use/a.md#gone", "(docs/a.md)""#;
        assert_eq!(
            to_the_manual(&Tree::made_up([PAGE, ("a.rs", code)])),
            [
                "a.rs: correct the dead path docs/use/a.md#gone",
                "a.rs: correct the dead path docs/a.md"
            ]
        );
    }
}
