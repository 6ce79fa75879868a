//! Suggests similar names for a mistyped one.

pub use strsim::levenshtein as edit_distance;

/// The maximum number of suggestions, so that they fit on one line.
const NEAR_MAX: usize = 4;
/// The largest edit distance at which a name is still suggested.
const CHANGES_MAX: usize = 6;

/// Returns the names that are most similar to `typed`, closest first. Equally close names keep
/// their order.
pub(super) fn closest_names<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    // Skip names of a very different length. They cannot be close, and computing the distance is
    // expensive for long strings.
    let about = names.filter(|name| name.len().abs_diff(typed.len()) <= CHANGES_MAX);
    let mut measured: Vec<(usize, &str)> = about
        .map(|name| (edit_distance(typed, name), name))
        .filter(|(changes, _)| *changes <= CHANGES_MAX)
        .collect();
    measured.sort_by_key(|(changes, _)| *changes);
    measured.truncate(NEAR_MAX);
    measured.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the nearest stand first, few, and what is far off is not named at all.
    #[test]
    fn few_and_near() {
        let names = ["aaaa", "aaab", "aabb", "abbb", "bbbb", "zzzzzzzzzzzz"];
        assert_eq!(
            closest_names("aaaa", names.into_iter()),
            ["aaaa", "aaab", "aabb", "abbb"]
        );
        assert_eq!(
            closest_names("zzzzzzzzz", names.into_iter()),
            ["zzzzzzzzzzzz"]
        );
        assert!(closest_names("qqqqqqqqqqqq", names.into_iter()).is_empty());
    }
}
