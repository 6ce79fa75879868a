//! Generates the manual's page of commands from berthctl's grammar.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command};

const REGENERATE: &str = "BERTH_REGENERATE=1 cargo test -p berthctl --bins readme";

/// An option that so many commands have, with the same help, is explained once.
const SHARED_BY: usize = 8;

const HEAD: &str = "\
# Commands

Every command of `berthctl`, which is also `kubectl berth`. [Using berthctl](../berthctl.md) explains formats, filters and contexts.
For the other programs, see `berth-agent --help`, `berth-operator --help` and
[berthd's sample configuration](../../../services/server/config.example.toml).
";

/// An argument as people type it, and its help.
type Row = (String, String);

/// Promise: the manual's page of commands says what `--help` says.
#[test]
fn the_reference_is_current() {
    let path = "../../deploy/docs/reference/commands.md";
    let (path, text) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(path), page());
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        std::fs::write(&path, &text).expect("the page can be written");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(committed == text, "commands.md is stale: {REGENERATE}");
}

fn page() -> String {
    let root = crate::commands::command();
    let commands = below("berthctl", &root);
    let mut uses = BTreeMap::<Row, usize>::new();
    for row in commands.iter().flat_map(|(_, command)| rows(command)) {
        *uses.entry(row).or_default() += 1;
    }
    uses.retain(|row, count| row.0.starts_with("`-") && *count >= SHARED_BY);
    let shared: Vec<Row> = uses.into_keys().collect();
    let mut page = format!("<!-- Generated; do not edit. To update: {REGENERATE} -->\n{HEAD}");
    for (title, nouns) in crate::help::groups(&root) {
        let nouns = nouns.into_iter().map(|noun| {
            let name = noun.get_name();
            (format!("[`{name}`](#berthctl-{name})"), about(noun))
        });
        page += &format!("\n**{title}**\n");
        page += &table("command", &nouns.collect::<Vec<_>>());
    }
    page += &examples(&root);
    page += "\n## Options of every command\n";
    page += &table("option", &rows(&root));
    page += "\n## Shared options\n\nEach command names those that it takes.\n";
    page += &table("option", &shared);
    for (name, command) in &commands {
        page += &section(name, command, &shared);
    }
    page
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|one| !one.is_hide_set())
}

/// All commands below this one, with their full names.
fn below<'a>(name: &str, command: &'a Command) -> Vec<(String, &'a Command)> {
    let mut found = Vec::new();
    for inner in visible(command) {
        let name = format!("{name} {}", inner.get_name());
        let deeper = below(&name, inner);
        found.push((name, inner));
        found.extend(deeper);
    }
    found
}

fn section(name: &str, command: &Command, shared: &[Row]) -> String {
    let level = "#".repeat(name.split(' ').count());
    let mut text = format!("\n{level} {name}\n\n{}\n", escaped(&about(command)));
    let (common, own): (Vec<Row>, Vec<Row>) = rows(command)
        .into_iter()
        .partition(|row| shared.contains(row));
    text += &table("argument", &own);
    if !common.is_empty() {
        let names: Vec<String> = common.into_iter().map(|(name, _)| name).collect();
        text += &format!(
            "\n[Shared options](#shared-options): {}\n",
            names.join(", ")
        );
    }
    text + &examples(command)
}

fn about(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about());
    about.map(ToString::to_string).unwrap_or_default()
}

fn examples(command: &Command) -> String {
    let help = command.get_after_help();
    help.map(|help| format!("\n```text\n{help}\n```\n"))
        .unwrap_or_default()
}

fn rows(command: &Command) -> Vec<Row> {
    let shown = command.get_arguments().filter(|one| !one.is_hide_set());
    shown.map(|one| (spelling(one), help(one))).collect()
}

fn spelling(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short},"));
    let long = argument.get_long().map(|long| format!("--{long}"));
    let value = argument.get_action().takes_values().then(|| {
        let name = argument.get_value_names().and_then(|names| names.first());
        name.map_or_else(
            || argument.get_id().as_str().to_uppercase(),
            ToString::to_string,
        )
    });
    let parts: Vec<String> = [short, long, value].into_iter().flatten().collect();
    format!("`{}`", parts.join(" "))
}

fn help(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = help.map(ToString::to_string).unwrap_or_default();
    let choices = argument.get_possible_values();
    let choices = choices
        .iter()
        .filter(|one| !one.is_hide_set() && argument.get_action().takes_values());
    let defaults = argument.get_default_values().iter();
    let notes: [(&str, Vec<&str>); 3] = [
        ("values", choices.map(|one| one.get_name()).collect()),
        (
            "default",
            defaults
                .filter_map(|one| one.to_str())
                .filter(|one| !one.is_empty())
                .collect(),
        ),
        (
            "env",
            Vec::from_iter(argument.get_env().and_then(|name| name.to_str())),
        ),
    ];
    for (title, words) in notes.iter().filter(|(_, words)| !words.is_empty()) {
        text += &format!(" [{title}: {}]", words.join(", "));
    }
    if argument.is_required_set() {
        text += " [required]";
    }
    text
}

fn table(title: &str, rows: &[Row]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let head = format!("\n| {title} | meaning |\n| --- | --- |\n");
    rows.iter().fold(head, |text, (name, help)| {
        text + &format!("| {} | {} |\n", escaped(name), escaped(help))
    })
}

/// One line that ends no cell and begins no tag.
fn escaped(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.replace('|', "\\|").replace('<', "\\<")
}
