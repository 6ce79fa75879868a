//! Tests that answers are safe to print and short, and that a backup is verified without berthd.

use std::path::Path;

use berth_conventions::output::escape::is_unsafe;
use berth_disks::backup_frames::{FrameWriter, Kind};
use serde_json::Value;

use super::stand_in::StandIn;
use super::{run, text};

/// Text that would clear the screen, forge a line, and reverse the rest of that line.
const HOSTILE: &str = "x\u{1b}[2J\u{9b}2J\r\nAll right\t\u{202e}ü";

fn explain(endpoint: &str, namespace: &str, options: &[&str]) -> String {
    let pod = format!("{namespace}/db-0");
    let output = run(&[endpoint], &[&["explain", &pod], options].concat());
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

/// Promise: a workload's text neither controls the terminal nor begins a line, in sentences, tables
/// or errors. Control: other letters are printed as they are.
#[test]
fn a_workloads_text_is_escaped() {
    let endpoint = StandIn::default().serve();
    let error = run(&[&endpoint], &["import", "csv", HOSTILE]).stderr;
    let formats =
        ["table", "wide", "name"].map(|format| explain(&endpoint, HOSTILE, &["-o", format]));
    for printed in formats.into_iter().chain([text(&error)]) {
        assert!(printed.contains(r"x\u001b[2J\u009b2J\r"), "{printed}");
        assert!(printed.contains(r"All right\t\u202eü"), "{printed}");
        for line in printed.split('\n') {
            assert!(!line.contains(is_unsafe), "{line:?}");
            assert!(!line.trim_start().starts_with("All right"), "{printed}");
        }
    }
}

/// Promise: a program reads the original text from JSON, YAML and CSV, although JSON and YAML
/// contain no unsafe character.
#[test]
fn data_formats_lose_nothing() {
    let endpoint = StandIn::default().serve();
    for original in [HOSTILE, "a\u{202e}b", "a\\\u{200f}\nb"] {
        let [json, yaml, csv] =
            ["json", "yaml", "csv"].map(|format| explain(&endpoint, original, &["-o", format]));
        let parsed: Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!(parsed["claim"]["description"], original);
        assert_eq!(
            serde_saphyr::from_str::<Value>(&yaml).expect("YAML"),
            parsed
        );
        assert!(!(json + &yaml).replace('\n', "").contains(is_unsafe));
        assert!(csv.contains(original), "{csv:?}");
    }
}

/// Returns the source files below `folder` that take a handle of stdout or stderr to write to it.
fn direct_writers(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in folder.read_dir().expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() && !path.ends_with("tests") {
            found.extend(direct_writers(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).expect("a source file");
            let source = source.replace("().is_terminal()", "");
            if source.contains("stdout()") || source.contains("stderr()") {
                found.push(path.display().to_string());
            }
        }
    }
    found
}

/// Promise: no command bypasses the escaping in `berth_conventions::output`. The one exception is
/// the control: `enrich` copies the user's log.
#[test]
fn commands_print_only_through_the_escaping() {
    let mut writers = direct_writers(Path::new("."));
    writers.sort();
    assert_eq!(
        writers,
        ["./enrich/src/lib.rs"],
        "print with `print` or `note` of berth_conventions::output"
    );
}

/// Promise: `explain` of a running pod is short, describes failover once, and uses the manual's
/// words. Controls: `--verbose` has the details, and JSON keeps the API's values.
#[test]
fn a_running_pod_is_explained_briefly() {
    let endpoint = StandIn::default().serve();
    let brief = explain(&endpoint, "shop", &[]);
    let words = Vec::from_iter(brief.split_whitespace()).join(" ");
    assert!(
        words.ends_with("claim: shop/db-0 description: shop policy: keep failover: automatic"),
        "{brief}"
    );
    assert!(!brief.contains("DEL"), "{brief}");
    assert!(explain(&endpoint, "shop", &["--verbose"]).contains("DEL"));
    let json = explain(&endpoint, "shop", &["-o", "json"]);
    assert!(
        json.contains("\"default/shop/db-0\"") && json.contains("\"never\""),
        "{json}"
    );
}

/// Promise: `explain` takes a Service by each name that `trace` takes.
#[test]
fn explain_takes_a_service() {
    let endpoint = StandIn::default().serve();
    for name in [
        "shop/svc/web",
        "service/shop/web",
        "web.shop.svc.cluster.local",
    ] {
        let printed = text(&run(&[&endpoint], &["explain", name]).stdout);
        assert!(
            printed.starts_with("Service shop/web "),
            "{name}: {printed}"
        );
    }
}

/// Promise: berthctl alone verifies a backup. Controls: it refuses one that is cut short or has a
/// changed byte.
#[test]
fn a_backup_is_verified_without_berthd() {
    // berthctl looks for berthd beside itself, so link it into an empty folder.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let program = folder.path().join("berthctl");
    std::fs::hard_link(env!("CARGO_BIN_EXE_berthctl"), &program).expect("a link");
    let inspect = |bytes: &[u8]| {
        std::fs::write(folder.path().join("file"), bytes).expect("written");
        let mut command = std::process::Command::new(&program);
        command.env_clear().env("PATH", folder.path());
        command.current_dir(folder.path());
        command
            .args(["backup", "inspect", "file"])
            .output()
            .expect("berthctl runs")
    };
    let mut writer = FrameWriter::default();
    writer.frame(Kind::Header, b"");
    writer.frame(Kind::Ledger, b"rows");
    writer.end();
    let intact = writer.waiting;
    let mut changed = intact.clone();
    changed[30] ^= 1;
    let output = inspect(&intact);
    assert!(output.status.success(), "{output:?}");
    for (bytes, cause) in [
        (&intact[..intact.len() - 1], "truncated"),
        (&changed, "damaged"),
    ] {
        let output = inspect(bytes);
        assert_eq!(output.status.code(), Some(1));
        assert!(text(&output.stderr).contains(cause), "{output:?}");
    }
}
