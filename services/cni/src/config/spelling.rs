//! Detects unknown configuration keys that are probably misspellings of Berth's keys.

use super::section::Section;
use crate::error::Error;

/// The minimum key length at which one typo is tolerated. Shorter keys are too similar to unrelated
/// words: "mode" is not a misspelling of "node".
const ONE_TYPO_MIN_BYTES: usize = 6;
/// The minimum key length at which a key with two typos still counts as a misspelling.
const TWO_TYPOS_MIN_BYTES: usize = 9;

/// Fails on the first key that is not in `known_keys`, but looks like a misspelling of a key in it.
pub fn check(section: &Section<'_>, known_keys: &[&str]) -> Result<(), Error> {
    for key in section.keys().filter(|key| !known_keys.contains(key)) {
        if let Some(meant) = known_keys.iter().find(|known| looks_like(key, known)) {
            return Err(Error::config(format!(
                "unknown key {}; did you mean {}?",
                section.path_of(key),
                section.path_of(meant)
            )));
        }
    }
    Ok(())
}

/// Returns true if `key` is probably a misspelling of `known`. Differences in case, `_`, `-` and a
/// plural "s" are ignored. Longer keys may also have one or two typos, or swapped letters.
pub(super) fn looks_like(key: &str, known: &str) -> bool {
    let key = normalize(key);
    let known = normalize(known);
    let max_typos = match known.len() {
        length if length >= TWO_TYPOS_MIN_BYTES => 2,
        length if length >= ONE_TYPO_MIN_BYTES => 1,
        _ => 0,
    };
    let plural = |text: &str| text.trim_end_matches('s').to_owned();
    let swapped =
        known.len() >= ONE_TYPO_MIN_BYTES && sorted_letters(&key) == sorted_letters(&known);
    plural(&key) == plural(&known) || swapped || strsim::levenshtein(&key, &known) <= max_typos
}

/// Returns the text's letters in sorted order, so that words with swapped letters compare equal.
fn sorted_letters(text: &str) -> Vec<char> {
    let mut letters: Vec<char> = text.chars().collect();
    letters.sort_unstable();
    letters
}

fn normalize(text: &str) -> String {
    let letters = text.chars().filter(|c| !matches!(c, '_' | '-'));
    letters.map(|c| c.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::looks_like;

    /// Promise: slips of ours are found, and the keys of other address plugins are left alone.
    #[test]
    fn slips_are_told_from_other_words() {
        for (slip, known) in [
            ("endpoint", "endpoints"),
            ("deadlineMs", "deadline_ms"),
            ("vSwitch", "vswitch"),
            ("scoket", "socket"),
            ("clustre", "cluster"),
            ("Node", "node"),
            ("dedline_m", "deadline_ms"),
        ] {
            assert!(looks_like(slip, known), "{slip}");
        }
        for other in [
            "mode",
            "subnet",
            "ranges",
            "dataDir",
            "gateway",
            "resolvConf",
            "rangeStart",
        ] {
            for known in super::super::ipam::KEYS {
                assert!(!looks_like(other, known), "{other} {known}");
            }
        }
    }
}
