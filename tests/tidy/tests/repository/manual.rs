//! The manual is complete: its reference pages are current, and its index has every page.
//!
//! After a change of values, objects, annotations, metrics, error codes or .proto files:
//! `cargo xtask regenerate`, and commit the pages.

use std::path::Path;

use berth_tidy::tree::Tree;
use berth_tidy::{readme, reference};

use crate::repository;

fn generated(tree: &Tree) -> Vec<(String, String)> {
    reference::pages(tree).unwrap_or_else(|error| panic!("{error}"))
}

/// Promise: the reference pages say what the chart and the sources say.
#[test]
fn the_reference_is_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (path, text) in generated(repository()) {
        if std::env::var_os("BERTH_REGENERATE").is_some() {
            std::fs::write(root.join(&path), &text).expect("the page can be written");
        }
        let committed = std::fs::read_to_string(root.join(&path)).unwrap_or_default();
        assert!(
            committed == text,
            "{path} is stale: {}",
            reference::REGENERATE
        );
    }
}

/// Promise: the reference has every metric that an alert or the dashboard uses. So neither the generator nor a rule misses one.
#[test]
fn monitored_metrics_are_in_the_reference() {
    let tree = repository();
    let reference: String = generated(tree).into_iter().map(|(_, text)| text).collect();
    let mut checked = 0;
    for (path, text) in tree.files().filter(|(path, _)| {
        path.starts_with("deploy/monitoring/") || *path == "deploy/chart/alerts.yaml"
    }) {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        for word in words.filter(|word| word.starts_with("berth_")) {
            let of_histogram = ["_bucket", "_sum", "_count"].map(|end| word.strip_suffix(end));
            let mut names = of_histogram.into_iter().flatten().chain([word]);
            assert!(
                names.any(|name| reference.contains(&format!("| `{name}` |"))),
                "{path} uses {word}, which no program registers"
            );
            checked += 1;
        }
    }
    assert!(checked > 20, "only {checked} metrics were found");
}

/// Promise: a reader finds every page from the index.
#[test]
fn the_index_has_every_page() {
    assert_eq!(readme::index(repository()), Vec::<String>::new());
}
