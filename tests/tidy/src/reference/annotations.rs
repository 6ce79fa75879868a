//! Annotations and labels, from the constants that hold their keys and those constants' doc comments.

use std::collections::BTreeMap;

use super::{source, table};
use crate::tree::Tree;

/// The servers declare every pod annotation in this module.
const OF_PODS: &str = "services/server/facts/src/annotations";

const HEAD: &str = "\
# Annotations and labels

## On pods

[Claims, templates and rules](../addresses/static-addresses.md) explains how to use them. `berthctl check` reports a pod's unknown `berth.io/` annotations.
";

const OTHERS: &str = "
## Other keys

The labels of nodes that the servers read, and the other names under `berth.io/`.
";

pub fn page(tree: &Tree) -> String {
    let (mut of_pods, mut others) = (BTreeMap::new(), BTreeMap::new());
    for (path, text) in source::shipped(tree) {
        for (key, meaning) in keys(text) {
            if path.starts_with(OF_PODS) {
                of_pods.entry(key).or_insert(meaning);
            } else if key.starts_with("berth.io/") || path.starts_with("services/server/") {
                others.entry(key).or_insert(meaning);
            }
        }
    }
    others.retain(|key, _| !of_pods.contains_key(key));
    let [of_pods, others] = [of_pods, others].map(|keys| {
        let rows = keys.into_iter();
        table(
            ["key", "meaning"],
            rows.map(|(key, meaning)| [format!("`{key}`"), meaning]),
        )
    });
    format!("{HEAD}{of_pods}{OTHERS}{others}")
}

/// Each key in a constant, with the constant's comment.
fn keys(text: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (at, _) in text.match_indices("const ") {
        let line = text[..at].rfind('\n').map_or(0, |end| end + 1);
        let is_item =
            ["", "pub ", "pub(crate) ", "pub(super) "].contains(&text[line..at].trim_start());
        let Some((head, value)) = text[at..].split_once('=') else {
            continue;
        };
        if is_item && !head.starts_with("const fn") {
            let meaning = source::comment_before(&text[..line], "///");
            let values = source::expressions(value)
                .into_iter()
                .flat_map(source::strings);
            found.extend(
                values
                    .filter(|value| is_key(value))
                    .map(|key| (key, meaning.clone())),
            );
        }
    }
    found
}

/// `DOMAIN/NAME`, but no API version such as `berth.io/v1beta1`.
fn is_key(text: &str) -> bool {
    let is_word = |part: &str| {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        part.starts_with(char::is_alphabetic) && part.chars().all(is_allowed)
    };
    text.split_once('/').is_some_and(|(domain, name)| {
        domain.contains('.') && is_word(domain) && is_word(name) && !name.starts_with("v1")
    })
}
