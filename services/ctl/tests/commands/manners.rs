//! How berthctl behaves among other programs and in somebody's time zone.

use std::io::pipe;
use std::process::Stdio;

use super::stand_in::StandIn;
use super::{berthctl, text};

/// Promise: a reader that goes away ends a command quietly, one that would go on by itself too; so does one without any reader.
#[test]
fn a_closed_pipe_ends_a_command_quietly() {
    let endpoint = StandIn::default().serve();
    for arguments in [
        &["node", "list"][..],
        &["history", "--all", "-o", "json"],
        &["check", "--only-given", "--watch", "--every", "10ms"],
        &["--help"],
    ] {
        let (reader, writer) = pipe().expect("a pipe");
        drop(reader);
        let mut command = berthctl(&[&endpoint], arguments);
        let output = { command.stdout(writer).stderr(Stdio::piped()) }.output();
        let output = output.expect("berthctl runs");
        assert_eq!(output.status.code(), Some(0), "{arguments:?}");
        assert_eq!(text(&output.stderr), "", "{arguments:?}");
    }
    let (reader, writer) = pipe().expect("a pipe");
    drop(reader);
    let mut refused = berthctl(&["http://127.0.0.1:1"], &["node", "list"]);
    let status = refused.stderr(writer).status().expect("berthctl runs");
    assert_eq!(status.code(), Some(1));
}

/// Promise: where TZ is set a time is meant and answered by the clocks there, in JSON in UTC; a zone that is not known is said.
#[test]
fn local_time_is_local() {
    let server = StandIn::default();
    let asked = server.asked.clone();
    let endpoint = server.serve();
    let whohas_at = |zone: &str, time: &str, more: &[&str]| {
        let arguments = ["whohas", "10.0.3.7", "--at", time];
        let arguments = [&arguments[..], more].concat();
        let mut command = berthctl(&[&endpoint], &arguments);
        command.env("TZ", zone).output().expect("berthctl runs")
    };
    let whohas = |zone: &str, more: &[&str]| whohas_at(zone, "2026-01-31 14:02", more);
    let said = text(&whohas("CST-8", &[]).stdout);
    assert!(said.contains("2026-01-31T14:02:00.000+08:00"), "{said}");
    // 06:02 in UTC.
    let request = asked.lock().expect("no panic under it").join("");
    assert!(request.contains("at_wall_ms: 1769839320000"), "{request}");
    let json = text(&whohas("CST-8", &["-o", "json"]).stdout);
    assert!(
        json.contains("\"at\": \"2026-01-31T06:02:00.000Z\""),
        "{json}"
    );
    let unknown = whohas("Mars/Olympus", &[]);
    assert_eq!(unknown.status.code(), Some(2));
    assert!(text(&unknown.stderr).contains("Mars/Olympus"));
    let everywhere = whohas_at("Mars/Olympus", "2026-01-31T14:02Z", &[]);
    assert!(everywhere.status.success(), "{}", text(&everywhere.stderr));
}

/// Promise: a context chooses the zone, and the option outranks it. A time that the machine's clock would read otherwise gets a note.
#[test]
fn a_context_chooses_the_zone() {
    let endpoint = StandIn::default().serve();
    let home = tempfile::tempdir().expect("a folder");
    let run = |line: &str| {
        let mut command = berthctl(&[], &Vec::from_iter(line.split(' ')));
        command
            .env_clear()
            .env("HOME", home.path())
            .env("TZ", "JST-9");
        let output = command.output().expect("berthctl runs");
        assert!(output.status.success(), "{line}: {output:?}");
        output
    };
    run(&format!("context set far --endpoint {endpoint}"));
    run("context set far --time-zone -05:00");
    let whohas = |time: &str| run(&format!("whohas 10.0.3.7 --at {time} --context=far"));
    let by_context = whohas("2026-01-31T14:02");
    assert!(text(&by_context.stdout).contains("14:02:00.000-05:00"));
    let note = text(&by_context.stderr);
    assert!(
        note.contains("read in -05:00, but this machine's time zone is +09:00"),
        "{note}"
    );
    let by_option = whohas("2026-01-31T14:02 --time-zone local");
    assert!(text(&by_option.stdout).contains("14:02:00.000+09:00"));
    for clear in [by_option, whohas("2026-01-31T14:02Z"), whohas("5m")] {
        assert!(!text(&clear.stderr).contains("time zone"), "{clear:?}");
    }
}

/// Promise: what is asked before a cluster exists needs no server.
#[test]
fn planning_needs_no_server() {
    let run = |arguments: &[&str]| {
        berthctl(&["unix:///nowhere/berth.sock"], arguments)
            .output()
            .expect("berthctl runs")
    };
    assert!(text(&run(&["capacity", "ecs.g7.4xlarge"]).stdout).contains("210"));
    assert!(text(&run(&["capacity", "ecs.g7.4xlarg"]).stderr).contains("ecs.g7.4xlarge"));
    let checked = run(&["plan", "check", "../../deploy/plan.example.toml"]);
    assert!(checked.status.success(), "{checked:?}");
}

/// Promise: `version` prints berthctl's own version without a server, and then fails unless `--client` is given.
#[test]
fn the_own_version_needs_no_server() {
    for (option, status) in [
        ("--client", 0),
        ("--endpoints=http://127.0.0.1:1", 1),
        ("--context=missing", 1),
    ] {
        let output = super::run(&["http://127.0.0.1:1"], &["version", option]);
        assert!(
            text(&output.stdout).contains(env!("CARGO_PKG_VERSION")),
            "{option}"
        );
        assert_eq!(output.status.code(), Some(status), "{option}");
    }
}

/// Promise: a small .xls that would fill the memory is refused.
#[test]
#[cfg(target_os = "linux")]
fn an_oversized_xls_is_refused() {
    for (file, limit) in [
        ("far-cell", "4 million cells"),
        ("repeated-text", "256 MiB"),
    ] {
        let path = format!(
            "{}/import/tests/workbooks/{file}.xls",
            env!("CARGO_MANIFEST_DIR")
        );
        let said = text(&super::run(&["http://127.0.0.1:1"], &["import", "csv", &path]).stderr);
        assert!(said.contains(limit), "{said}");
    }
}
