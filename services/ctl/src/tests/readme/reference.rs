//! Generates the manual's page of commands from berthctl's grammar.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command};

const REGENERATE: &str = "cargo xtask regenerate";

/// An option that so many commands have, with the same help, is explained once.
const SHARED_BY: usize = 4;

/// A help of this many bytes is worth a link to another noun's command. A shorter one is repeated.
const LONG_HELP_BYTES: usize = 60;

/// Fewer arguments read better as sentences.
const TABLE_ROWS_MIN: usize = 3;

/// The shared options that every list takes.
const LIST_OPTIONS: &str =
    "`--filter`, `--sort-by`, `--no-headers`, `--no-pager`, `--limit`, `--watch`";

/// These commands have a guide that covers the examples and notes of their help, so the page links to it.
const GUIDES: &[(&str, &str)] = &[
    ("capacity", "cloud/alibaba-enis.md#plan-a-cluster"),
    (
        "claim template set",
        "addresses/static-addresses.md#a-deployment",
    ),
    ("cloud release", "cloud/alibaba-enis.md#return-all-enis"),
    ("completion", "use/berthctl.md#type-less"),
    ("connectivity", "use/berthctl.md#test-the-network"),
    ("console", "use/console.md"),
    ("enrich", "use/logs.md"),
    ("forecast", "addresses/capacity.md"),
    ("import csv", "migrate/spreadsheets.md"),
    ("import pods", "migrate/whereabouts.md#any-other-ipam"),
    ("import terway", "migrate/terway.md"),
    ("import whereabouts", "migrate/whereabouts.md"),
    ("quota set", "addresses/tenants.md#set-a-quota"),
    ("refusals", "use/history.md#why-was-a-pod-refused"),
    ("reservation set", "addresses/capacity.md#reserve-addresses"),
    ("status", "use/berthctl.md"),
    ("trace", "network/network-policy.md#see-why"),
    ("vswitch tag", "addresses/capacity.md#tag-and-describe"),
    ("whohas", "use/history.md"),
];

const HEAD: &str = "\
# Commands

Every command of `berthctl`, which is also `kubectl berth`. [Using berthctl](../use/berthctl.md) explains formats, filters
and contexts. A command's `--help` may have more examples. For the other programs, see `berth-agent --help`,
`berth-operator --help` and [berthd's sample configuration](../../../services/server/config.example.toml).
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
        let links = Vec::from_iter(nouns.iter().map(|noun| link(noun.get_name())));
        page += &format!("\n* {title}: {}", links.join(", "));
    }
    page.push('\n');
    page += &examples(&root);
    page += "\n## Options of every command\n";
    page += &table("option", &rows(&root));
    page += "\n## Shared options\n\nEach command names those that it takes.\n";
    page += &format!("The *list options* are {LIST_OPTIONS}.\n");
    page += &table("option", &shared);
    let mut explained = BTreeMap::new();
    for (name, command) in &commands {
        page += &section(name, command, &shared, &mut explained);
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

/// A command's section. `explained` names the command whose table has each earlier row, so that a repeat is a link.
fn section<'a>(
    name: &'a str,
    command: &Command,
    shared: &[Row],
    explained: &mut BTreeMap<Row, &'a str>,
) -> String {
    let mut own = Vec::new();
    let mut common = Vec::new();
    let mut repeated = BTreeMap::<&str, Vec<String>>::new();
    for row in rows(command) {
        let earlier = explained.get(&row).copied();
        let earlier =
            earlier.filter(|earlier| noun(earlier) == noun(name) || row.1.len() >= LONG_HELP_BYTES);
        if shared.contains(&row) {
            common.push(bare_name(&row.0));
        } else if let Some(earlier) = earlier {
            repeated.entry(earlier).or_default().push(bare_name(&row.0));
        } else {
            explained.insert(row.clone(), name);
            own.push(row);
        }
    }
    let level = "#".repeat(name.split(' ').count());
    let paragraphs = Vec::from_iter(about(command).split("\n\n").map(escaped));
    let mut text = format!("\n{level} {name}\n\n{}\n", paragraphs.join("\n\n"));
    text += &table("argument", &own);
    for (earlier, names) in repeated {
        let earlier = link(earlier.trim_start_matches("berthctl "));
        text += &format!("\nAs in {earlier}: {}\n", names.join(", "));
    }
    if !common.is_empty() {
        let names = common.join(", ").replace(LIST_OPTIONS, "list options");
        text += &format!("\n[Shared options](#shared-options): {names}\n");
    }
    let short_name = name.trim_start_matches("berthctl ");
    if let Some((_, guide)) = GUIDES.iter().find(|(one, _)| *one == short_name) {
        text += &format!("\nSee [the guide](../{guide}).\n");
    } else if own.iter().any(|row| row.0.starts_with("`-")) || !has_only_one_example(command) {
        text += &examples(command);
    }
    text
}

/// A lone example of a command without options of its own only repeats the heading and the arguments.
fn has_only_one_example(command: &Command) -> bool {
    let help = command.get_after_help();
    help.is_some_and(|help| help.to_string().lines().count() == 2)
}

fn noun(full_name: &str) -> Option<&str> {
    full_name.split(' ').nth(1)
}

fn link(name: &str) -> String {
    format!("[`{name}`](#berthctl-{})", name.replace(' ', "-"))
}

/// An argument's spelling without its short form and its value.
fn bare_name(spelling: &str) -> String {
    let long = spelling
        .split([' ', '`'])
        .find(|word| word.starts_with("--"));
    long.map_or_else(|| spelling.to_owned(), |long| format!("`{long}`"))
}

fn about(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about());
    about.map(ToString::to_string).unwrap_or_default()
}

fn examples(command: &Command) -> String {
    let Some(help) = command.get_after_help().map(ToString::to_string) else {
        return String::new();
    };
    let is_example = |line: &str| line.starts_with("  ") && line.contains("berth");
    let mut lines = Vec::from_iter(help.lines());
    // The first example shows the form. A note may refer to another.
    if help.starts_with("Example") && !help.contains("last example") {
        lines.remove(0);
        let count = lines.iter().take_while(|line| is_example(line)).count();
        lines.drain(count.min(1)..count);
    }
    format!("\n```text\n{}\n```\n", lines.join("\n"))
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
    if rows.len() < TABLE_ROWS_MIN {
        let line = |(name, help): &Row| format!("\n{}: {}\n", escaped(name), escaped(help));
        return rows.iter().map(line).collect();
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
