//! Promise: the JSON documents of the last release keep all their fields, because scripts read
//! them.
//!
//! `tests/released` has what that release's berthctl printed for each command: first for a server
//! that fills every field, then for one that fills none. For a new release, rename the file, change
//! `RELEASE`, add each new command with `[]`, and let the release's program fill it in:
//! `BERTH_RECORD=/path/to/berthctl cargo test -p berthctl --test commands released::`

mod stand_in;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use prost_reflect::DescriptorPool;
use serde_json::Value;
use stand_in::StandIn;

use crate::simulated;

const RELEASE: &str = "0.9.0";
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
/// Has each release's wire.
const GOLDEN: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/integration/tests/golden"
);

/// Fields that hold sentences for people. A sentence may be reworded, but must stay.
const SENTENCES: [&str; 3] = [".findings", ".findings.message", ".notes"];

/// The commands that are recorded only for the server that fills every field. They judge findings
/// by their severity, which a real server never leaves out.
const NEED_SEVERITIES: [&str; 4] = [
    "check",
    "check --only-given --history",
    "check --watch --looks 1",
    "finding list",
];

/// The documents of each command.
type Documents = BTreeMap<String, Vec<Value>>;

/// What in the old document is not in the new one as it was.
fn changes(at: &str, old: &Value, new: &Value) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let fields = old.iter().flat_map(|(name, old)| {
                let at = format!("{at}.{name}");
                match new.get(name) {
                    Some(new) => changes(&at, old, new),
                    None => vec![format!("{at} is gone")],
                }
            });
            fields.collect()
        }
        // Preflight has a row for each cloud call, and `cloud verify` one for each behaviour. A release may add both.
        (Value::Array(old), Value::Array(new))
            if at.ends_with(".rights") || at.ends_with(".behaviours") =>
        {
            let gone = old.iter().filter(|right| !new.contains(right));
            gone.map(|right| format!("{at} lacks {right}")).collect()
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            let items = old.iter().zip(new);
            items.flat_map(|(old, new)| changes(at, old, new)).collect()
        }
        (Value::String(_), Value::String(new))
            if !new.is_empty() && SENTENCES.iter().any(|field| at.ends_with(field)) =>
        {
            Vec::new()
        }
        _ if old == new => Vec::new(),
        _ => vec![format!("{at} was {old} and is {new}")],
    }
}

/// What a program prints, one document or several.
fn printed(program: &Path, command: &str, endpoint: &str, cloud: &str) -> Value {
    let folder = tempfile::tempdir().expect("a temporary folder");
    fs::write(folder.path().join("plan.toml"), "kubernetes = '1.31'").expect("a file");
    let mut asked = Command::new(program);
    asked.args(command.split(' ')).args(["-o", "json"]);
    asked.current_dir(&folder).env("BERTH_ENDPOINTS", endpoint);
    simulated::account(&mut asked, cloud);
    let output = asked.output().expect("berthctl runs");
    let text = String::from_utf8(output.stdout).expect("text");
    let text = text.replace(endpoint, "http://server");
    let documents = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    let mut documents: Vec<Value> = documents.map(|value| value.expect("JSON")).collect();
    for look in documents
        .iter_mut()
        .filter(|value| value["answered"].is_u64())
    {
        look["time"] = "now".into();
    }
    // Each release prints its own number.
    for document in &mut documents {
        if let Some(version) = document.get_mut("client_version") {
            *version = version.as_str().map(|_| "this release").into();
        }
    }
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!documents.is_empty(), "{command}: {said}");
    documents.into()
}

/// Promise: every field of every command's document that a release printed is there, with its name, type, value and null.
#[test]
fn documents_stay_what_they_were() {
    let released = std::env::var_os("BERTH_RECORD").map(PathBuf::from);
    let cloud = simulated::cloud();
    let file = format!("{SAMPLES}/{RELEASE}.json");
    let wire = fs::read(format!("{GOLDEN}/{RELEASE}/wire.bin")).expect("its wire");
    let recorded = fs::read_to_string(&file).expect("it is there");
    let mut recorded: Documents = serde_json::from_str(&recorded).expect("documents");
    let wire = DescriptorPool::decode(&wire[..]).expect("descriptors");
    let servers = [true, false].map(|is_full| StandIn::serve(&wire, is_full));
    let program = released
        .as_deref()
        .unwrap_or(Path::new(env!("CARGO_BIN_EXE_berthctl")));
    let mut found = Vec::new();
    for (command, old) in &mut recorded {
        let asked = if NEED_SEVERITIES.contains(&command.as_str()) {
            &servers[..1]
        } else {
            &servers[..]
        };
        let new = { asked.iter() }.map(|server| printed(program, command, server, &cloud));
        let new: Vec<Value> = new.collect();
        match &released {
            Some(_) => *old = new,
            None => found.extend(changes(command, &old.clone().into(), &new.into())),
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
    if released.is_some() {
        let lines = recorded.iter().map(|(command, documents)| {
            let documents = serde_json::to_string(documents).expect("JSON");
            format!("{}: {documents}", Value::from(command.as_str()))
        });
        let text = lines.collect::<Vec<_>>().join(",\n");
        fs::write(&file, format!("{{\n{text}\n}}\n")).expect("the file can be written");
    }
}

/// Negative control: a field that is gone, another type, an empty text for null and a shorter list are each found; a new field or a reworded sentence is none.
#[test]
fn a_changed_document_is_found() {
    let old: Value = serde_json::json!({"items": [{"id": 1, "pool": null}], "revision": 2});
    let changed = |path: &str, value: Value| {
        let mut new = old.clone();
        *new.pointer_mut(path).expect("it is there") = value;
        changes("list", &old, &new).join("; ")
    };
    let new = serde_json::json!({"id": 1, "pool": null, "new": 3});
    assert_eq!(changed("/items/0", new), "");
    assert_eq!(
        changed("/items/0", serde_json::json!({"id": 1})),
        "list.items.pool is gone"
    );
    assert_eq!(
        changed("/items/0/id", "1".into()),
        "list.items.id was 1 and is \"1\""
    );
    assert_eq!(
        changed("/items/0/pool", "".into()),
        "list.items.pool was null and is \"\""
    );
    let notes = |new: Value| changes("check.notes", &"old words".into(), &new).len();
    assert_eq!(
        ["new words".into(), "".into(), Value::Null].map(notes),
        [0, 1, 1]
    );
    assert!(changed("/items", Value::Array(Vec::new())).starts_with("list.items was"));
}
