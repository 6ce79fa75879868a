use super::{annotations, errors, grpc, metrics, schemas};
use crate::tree::Tree;

/// Promise: a metric is found with its full name, also behind a closure or a variable; one that cannot be read is an error.
#[test]
fn metrics_are_found_or_refused() {
    let source = r#"
        let by = &["zone", "family"][..];
        let sized = |name, help, labels| registry.gauge_family(name, Unit::Bytes, help, labels);
        let help = "Free (a \"guess\"), \
            in all";
        sized("free", help, by);
        registry.counter("calls", "Calls; all of them");
    "#;
    let rows = metrics::registered(source).expect("both can be read");
    let rows: Vec<String> = rows.iter().map(|row| row.join("|")).collect();
    assert_eq!(
        rows,
        [
            "`berth_calls_total`|counter||Calls; all of them",
            "`berth_free_bytes`|gauge|`zone`, `family`|Free (a \"guess\"), in all",
        ]
    );
    let computed = r#"registry.counter(&format!("{kind}_calls"), "Calls");"#;
    assert_eq!(metrics::registered(computed), None);
}

/// Promise: a new key appears with its comment; prefixes, API versions and the keys of tests do not.
#[test]
fn keys_are_found() {
    let source = "/// Picks\n/// a colour.\npub const A: &str =\n    \"berth.io/colour\";\n\
                  const B: [&str; 2] = [\"berth.io/\", \"berth.io/v1beta1\"];\n\
                  #[cfg(test)]\nmod tests {\nconst C: &str = \"berth.io/test\";\n}\n";
    let page = annotations::page(&Tree::made_up([("services/a/src/a.rs", source)]));
    let rows: Vec<&str> = page
        .lines()
        .filter(|line| line.starts_with("| `"))
        .collect();
    assert_eq!(rows, ["| `berth.io/colour` | Picks a colour. |"]);
}

/// Promise: a value appears with its choices, default and description, which cannot break the table.
#[test]
fn values_are_found() {
    let schema = r#"{"properties": {"a": {"properties": {"b": {"enum": ["", "x", "y"], "description": "x|y <z>"}}}}}"#;
    let tree = Tree::made_up([
        ("deploy/chart/values.schema.json", schema),
        ("deploy/chart/values.yaml", "a:\n  b: x\n"),
    ]);
    let page = schemas::values(&tree).expect("both files are good");
    assert!(
        page.ends_with("| `a.b` | `x`, `y` | `x` | x\\|y \\<z> |\n"),
        "{page}"
    );
}

/// Promise: values with the same type, default and meaning share a row. Another type keeps its own (the control).
#[test]
fn equal_values_share_a_row() {
    let schema = r#"{"properties": {"a": {"type": "array", "description": "x"},
        "b": {"type": "object", "description": "x"}, "c": {"type": "array", "description": "x"}}}"#;
    let tree = Tree::made_up([
        ("deploy/chart/values.schema.json", schema),
        ("deploy/chart/values.yaml", "a: []\n"),
    ]);
    let page = schemas::values(&tree).expect("both files are good");
    assert!(
        page.ends_with("| `a`, `c` | array |  | x |\n| `b` | object |  | x |\n"),
        "{page}"
    );
}

/// Promise (negative control): an enum that has moved is an error, not an empty table.
#[test]
fn a_missing_enum_is_an_error() {
    assert!(errors::page(&Tree::default()).is_err());
}

/// Promise: a message that a shim's call reaches gets a section, others do not, and a field without a comment is an error.
#[test]
fn the_messages_of_calls_are_found() {
    let source = "service Allocator {\n  // Adds.\n  rpc Add(Outer) returns (Outer);\n}\n\
                  service Admin {\n  rpc Other(Unused) returns (Unused);\n}\n\
                  message Outer {\n  // Its\n  // parts.\n  repeated Inner parts = 1;\n\
                  // Only for berth-agent.\n  Unused link = 2;\n}\n\
                  // A part.\nmessage Inner {\n  // A name.\n  string name = 1;\n}\n\
                  message Refusal {\n  // Why.\n  repeated Refusal causes = 1;\n}\n";
    let page = |source: &str| grpc::page(&Tree::made_up([("proto/berth/v1/a.proto", source)]));
    let text = page(source).expect("all have comments");
    assert!(
        text.contains("| `parts` | list of [Inner](#inner) | Its parts. |"),
        "{text}"
    );
    assert!(
        text.contains("### Inner\n\nA part.\n") && !text.contains("Unused"),
        "{text}"
    );
    let error = page(&source.replace("  // A name.\n", "")).expect_err("one has none");
    assert!(error.contains("`string name = 1;` of Inner"), "{error}");
}
