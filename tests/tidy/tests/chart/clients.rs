//! Shims and read-only clients.

use crate::{PLAIN, deploy, rendered, rendered_with};

/// Promise: each list of accounts reaches the operator, and a name without its namespace is refused.
#[test]
fn clients_are_listed_by_a_value() {
    let values = format!("--values={}", deploy().join("shim/values.yaml").display());
    let manifest =
        rendered_with(&[&values], &["clients.observers={a/b, 7/d}"]).expect("it renders");
    let words = Vec::from_iter(manifest.split_whitespace()).join(" ");
    assert!(words.contains(r#"BERTH_SHIMS value: "kube-system/example-shim""#));
    assert!(words.contains(r#"BERTH_OBSERVERS value: "a/b,7/d""#));
    let refused = rendered(&[PLAIN[0], "clients.shims={my-shim}"]).expect_err("no namespace");
    assert!(refused.contains("NAMESPACE/NAME"), "{refused}");
}

/// Promise: the examples use the image that the chart uses.
#[test]
fn the_examples_have_this_releases_image() {
    let image = concat!("localhost/berth:", env!("CARGO_PKG_VERSION"));
    for file in ["shim/daemonset.yaml", "observer.example.yaml"] {
        let text = std::fs::read_to_string(deploy().join(file)).expect("readable");
        assert!(text.contains(image), "set {image} in deploy/{file}");
    }
}
