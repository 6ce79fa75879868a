//! Few files are long, and none is huge.

use crate::tree::Tree;

/// Nine in ten are shorter than this.
const NINE_IN_TEN_BELOW: usize = 400;
/// None is longer than this without a reason below.
const LONGEST: usize = 800;

/// (path, why it may be longer)
const EXCUSED: &[(&str, &str)] = &[];

/// How long the files that people wrote may be.
pub fn files(tree: &Tree) -> Vec<String> {
    let mut lengths: Vec<(usize, &str)> = tree
        .rust()
        .map(|(path, text)| (count_lines(text), path))
        .collect();
    lengths.sort_unstable();
    let Some(last) = lengths.len().checked_sub(1) else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    let (lines, path) = lengths[last * 9 / 10];
    if lines >= NINE_IN_TEN_BELOW {
        findings.push(format!("nine in ten files should be under {NINE_IN_TEN_BELOW} lines without comments; {path}, at that place, has {lines}"));
    }
    let long = lengths.iter().filter(|(lines, path)| {
        *lines > LONGEST && !EXCUSED.iter().any(|(excused, _)| excused == path)
    });
    let long: Vec<String> = long
        .map(|(lines, path)| {
            format!(
                "{path} has {lines} lines without comments; over {LONGEST} needs a listed reason"
            )
        })
        .collect();
    findings.extend(long);
    findings
}

/// Counts the lines that are not comments, so that the limits never discourage an explanation.
fn count_lines(text: &str) -> usize {
    text.lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .count()
}

#[cfg(test)]
mod tests {
    use super::files;
    use crate::tree::Tree;

    /// Promise (negative control): each of the two limits is found to be broken when it is, and only then.
    #[test]
    fn long_files_are_found() {
        let (short, long, huge) = ("x\n".repeat(10), "x\n".repeat(500), "x\n".repeat(801));
        let explained = "// x\n".repeat(900);
        let good = Tree::made_up([("a.rs", &short), ("b.rs", &explained)]);
        assert_eq!(files(&good), Vec::<String>::new());
        let bad = Tree::made_up([
            ("a.rs", &short),
            ("b.rs", &long),
            ("c.rs", &huge),
            ("x/gen/d.rs", &huge),
        ]);
        let findings = files(&bad);
        assert_eq!(findings.len(), 2, "{findings:?}");
    }
}
