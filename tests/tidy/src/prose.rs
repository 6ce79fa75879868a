//! The README, the manual and the comments of shipped code are wrapped, so that they read well in
//! an editor and in a diff.

use crate::tree::Tree;

const WIDTH_CHARS: usize = 120;
/// Comments are as wide as code. Stable rustfmt does not wrap them.
const COMMENT_WIDTH_CHARS: usize = 100;

/// No hand-written line is too wide, except in tables and code, or if it cannot be broken.
pub fn wrapped(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, text) in tree.files() {
        let is_manual = path.starts_with("deploy/docs/") && path.ends_with(".md");
        if !(is_manual || path == "README.md") || text.starts_with("<!-- Generated") {
            continue;
        }
        let mut is_code = false;
        for (at, line) in text.lines().enumerate() {
            is_code ^= line.trim_start().starts_with("```");
            if !is_code && line.chars().count() > WIDTH_CHARS && is_breakable(line.trim()) {
                findings.push(format!(
                    "{path}:{}: wrap this line at {WIDTH_CHARS} characters",
                    at + 1
                ));
            }
        }
    }
    findings
}

/// Finds comment lines in shipped code that are too wide, and could be broken.
pub fn comments_wrapped(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust() {
        if path.split(['/', '.']).any(|part| part == "tests") || path.starts_with("proto/") {
            continue;
        }
        let shipped = text.lines().take_while(|line| *line != "mod tests {");
        for (at, line) in shipped.enumerate() {
            let Some(comment) = line.trim_start().strip_prefix("//") else {
                continue;
            };
            let comment = comment.trim_start_matches(['/', '!', ' ']);
            if line.chars().count() > COMMENT_WIDTH_CHARS && is_breakable(comment) {
                findings.push(format!(
                    "{path}:{}: wrap this comment at {COMMENT_WIDTH_CHARS} characters",
                    at + 1
                ));
            }
        }
    }
    findings
}

/// A table's row, a single word and a single link must each stay on one line.
fn is_breakable(line: &str) -> bool {
    let link = line
        .strip_prefix('[')
        .and_then(|rest| rest.split_once("]("));
    let rest = link.map_or(line, |(_, rest)| rest);
    !line.starts_with('|') && rest.contains(' ')
}

#[cfg(test)]
mod tests {
    use super::{comments_wrapped, wrapped};
    use crate::tree::Tree;

    /// Promise (negative control): wide prose is found, but no table, code, single link or generated page.
    #[test]
    fn only_wide_prose_is_found() {
        let full = "é ".repeat(60);
        let page = format!("{full}\n| {full} |\n```\n{full}x\n```\n[{full}](a.md).\n{full}x\n");
        let generated = format!("<!-- Generated -->\n{page}");
        let tree = Tree::made_up([
            ("deploy/docs/a.md", page.as_str()),
            ("deploy/docs/b.md", generated.as_str()),
        ]);
        assert_eq!(
            wrapped(&tree),
            ["deploy/docs/a.md:7: wrap this line at 120 characters"]
        );
    }

    /// Promise (negative control): a wide comment is found in shipped code, but not in tests.
    #[test]
    fn only_wide_comments_are_found() {
        let full = format!("/// {}", "é ".repeat(48));
        let source = format!("{full}\n{full}x\nmod tests {{\n{full}x\n");
        let tree = Tree::made_up([
            ("services/a/src/b.rs", source.as_str()),
            ("services/a/src/tests.rs", source.as_str()),
        ]);
        assert_eq!(
            comments_wrapped(&tree),
            ["services/a/src/b.rs:2: wrap this comment at 100 characters"]
        );
    }
}
