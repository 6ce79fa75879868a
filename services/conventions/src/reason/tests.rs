use super::table::TOPICS;
use super::{Reason, Severity};
use crate::kind::Kind;
use std::fs;
use std::path::{Path, PathBuf};

const REGENERATE: &str = "cargo xtask regenerate";
const ALERTS: &str = "deploy/chart/alerts.yaml";
const HEAD: &str = "\
# Findings

An error fails `berthctl check`. [Monitoring](../operate/monitoring.md#findings) explains the severities, and how to acknowledge a finding.
Each finding's message has the remedy for its own case. An error fires the alert BerthCheckFails, unless its row names another.
";

fn path(from_root: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(from_root)
}

fn read(file: &str) -> String {
    fs::read_to_string(path(file)).expect("a text file")
}

fn assert_current(file: &str, text: &str) {
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        fs::write(path(file), text).expect("it can be written");
    }
    assert!(read(file) == text, "{file} is stale: {REGENERATE}");
}

fn all() -> impl Iterator<Item = &'static Reason> {
    TOPICS.iter().flat_map(|(_, reasons)| *reasons)
}

/// Promise: the manual's table says what the program does.
#[test]
fn the_manual_is_current() {
    let mut page = format!("<!-- Generated; do not edit. To update: {REGENERATE} -->\n{HEAD}");
    for (topic, reasons) in TOPICS {
        page += &format!("\n## {topic}\n\n| reason | severity | meaning | remedy |\n");
        page += "| --- | --- | --- | --- |\n";
        for reason in *reasons {
            let row = reason.definition();
            let groups = row
                .subjects
                .chunk_by(|one, next| one.1 == next.1)
                .map(|group| {
                    let kinds = Vec::from_iter(group.iter().map(|(kind, _)| kind.name()));
                    format!("{} on {}", group[0].1.name(), kinds.join(", "))
                });
            let mut severity = Vec::from_iter(groups).join("; ");
            let is_error = row.subjects.iter().any(|(_, own)| *own == Severity::Error);
            let is_usual = row.alert.is_empty() || is_error && row.alert == "BerthCheckFails";
            if !is_usual {
                severity += &format!(" ({})", row.alert);
            }
            let name = reason.name();
            page += &format!(
                "| `{name}` | {severity} | {} | {} |\n",
                row.meaning, row.remedy
            );
        }
    }
    assert_current("deploy/docs/reference/findings.md", &page);
}

/// Promise: every error has an alert, and each alert selects the table's reasons and heeds acknowledgements.
#[test]
fn the_alerts_are_current() {
    const RULE: &str = "- alert: ";
    const SELECTOR: &str = "{reason=~\"";
    let mut rules = Vec::from_iter(read(ALERTS).split(RULE).map(str::to_owned));
    for reason in all() {
        let row = reason.definition();
        if row.alert.is_empty() {
            let is_error = row.subjects.iter().any(|one| one.1 == Severity::Error);
            assert!(!is_error, "{reason:?} needs an alert");
            continue;
        }
        let rule = rules
            .iter_mut()
            .find(|rule| rule.lines().next() == Some(row.alert));
        let rule = rule.unwrap_or_else(|| panic!("{ALERTS} lacks {}", row.alert));
        let open = format!("berth_open_findings{{alert=\"{}\"", row.alert);
        assert!(rule.contains(&open), "{} must use {open}", row.alert);
        if let Some((before, rest)) = rule.split_once(SELECTOR) {
            let (_, after) = rest.split_once('"').expect("a closing quote");
            let own = all().filter(|one| one.definition().alert == row.alert);
            let names = Vec::from_iter(own.map(Reason::name)).join("|");
            *rule = format!("{before}{SELECTOR}{names}\"{after}");
        }
    }
    assert_current(ALERTS, &rules.join(RULE));
}

/// Promise: a newer agent's reason is an error. A known one has its own severity (the control).
#[test]
fn an_unknown_reason_is_an_error() {
    assert_eq!(
        Reason::named("Unheard").severity(&Kind::Node),
        Severity::Error
    );
    let known = Reason::named("DataPathLimited");
    assert_eq!(known.severity(&Kind::Node), Severity::Note);
}
