//! The prose of the README and the manual is wrapped, so that it reads well in an editor and in a diff.

use crate::tree::Tree;

const WIDTH_CHARS: usize = 120;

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
    use super::wrapped;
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
}
