//! Metrics, from the calls that register them. A scrape would not do: it lacks the series that nothing has touched yet.

use super::{Generated, code_list, source, table};
use crate::manifest;
use crate::tree::Tree;

/// The methods of `berth_telemetry::Registry`, each with its type and the suffix that it adds to the name.
const METHODS: [(&str, &str, &str); 6] = [
    ("counter", "counter", "_total"),
    ("counter_family", "counter", "_total"),
    ("gauge", "gauge", ""),
    ("gauge_family", "gauge", ""),
    ("histogram", "histogram", ""),
    ("latency_family", "histogram", "_seconds"),
];

const HEAD: &str = "\
# Metrics

[Monitoring](../operate/monitoring.md) says how to scrape them, and has the alerts. A metric with labels appears with its first series.
";

pub fn page(tree: &Tree) -> Generated {
    let mut page = HEAD.to_owned();
    // The server's crates are in its folder, so their metrics are listed as its own.
    let members = manifest::members(tree)?.into_iter();
    for member in members.filter(|member| !member.package.starts_with("berthd-")) {
        let folder = format!("{}/", member.folder);
        let mut rows = Vec::new();
        for (path, text) in source::shipped(tree) {
            if path.starts_with(&folder) && text.contains("berth_telemetry::") {
                rows.extend(registered(text).ok_or_else(|| {
                    format!(
                        "{path} registers a metric that the reference cannot read: give its name and help as string \
                         literals, to the registry or to a closure that only calls the registry"
                    )
                })?);
            }
        }
        if !rows.is_empty() {
            rows.sort();
            page += &format!("\n## {}\n", member.package);
            page += &table(["metric", "type", "labels", "meaning"], rows);
        }
    }
    Ok(page)
}

/// A row for each metric of this file; none if one cannot be read.
pub(super) fn registered(text: &str) -> Option<Vec<[String; 4]>> {
    let mut rows = Vec::new();
    for method in METHODS {
        for (at, call) in text.match_indices(&format!(".{}(", method.0)) {
            let arguments = source::expressions(&text[at + call.len()..]);
            let calls = if arguments.first()?.starts_with('"') {
                vec![(at, arguments)]
            } else {
                through_closure(text, at, &arguments)?
            };
            for (at, arguments) in calls {
                let values = arguments
                    .iter()
                    .map(|argument| value(&text[..at], argument));
                rows.push(row(method, &values.collect::<Vec<_>>())?);
            }
        }
    }
    Some(rows)
}

/// For `let NAME = |PARAMETERS| registry.METHOD(ARGUMENTS)`: where NAME is called, and what the registry then gets.
fn through_closure<'a>(
    text: &'a str,
    at: usize,
    arguments: &[&'a str],
) -> Option<Vec<(usize, Vec<&'a str>)>> {
    let (name, rest) = text[..at].rsplit_once("let ")?.1.split_once(" =")?;
    let (parameters, _) = rest.trim_start().strip_prefix('|')?.split_once('|')?;
    let parameters: Vec<&str> = parameters
        .split(',')
        .filter_map(|text| text.split(':').next())
        .map(str::trim)
        .collect();
    let scope = text[at..].split(&format!("let {name} =")).next()?;
    let mut calls = Vec::new();
    for (offset, call) in scope.match_indices(&format!("{name}(")) {
        if scope[..offset].ends_with(|last: char| last.is_alphanumeric() || "._".contains(last)) {
            continue;
        }
        let given = source::expressions(&scope[offset + call.len()..]);
        let passed = arguments.iter().map(|argument| {
            let parameter = parameters.iter().position(|name| name == argument);
            parameter.map_or(Some(*argument), |position| given.get(position).copied())
        });
        calls.push((at + offset, passed.collect::<Option<_>>()?));
    }
    Some(calls)
}

/// The expression that an earlier `let` or `const` gave this name; any other argument is its own value.
fn value<'a>(before: &'a str, argument: &'a str) -> &'a str {
    let name = argument.trim_start_matches('&');
    let binding = [format!("let {name} "), format!("const {name}:")]
        .iter()
        .find_map(|opening| before.rsplit_once(opening.as_str())?.1.split_once('='));
    let bound = binding.and_then(|(_, rest)| source::expressions(rest).first().copied());
    bound.unwrap_or(argument)
}

fn row((method, kind, suffix): (&str, &str, &str), arguments: &[&str]) -> Option<[String; 4]> {
    let literals = arguments
        .iter()
        .filter(|argument| argument.starts_with('"'));
    let mut literals = literals.flat_map(|literal| source::strings(literal));
    let (name, help) = (literals.next()?, literals.next()?);
    let unit = match arguments
        .iter()
        .find_map(|text| text.strip_prefix("Unit::"))
    {
        None | Some("None") => String::new(),
        Some(unit) => format!("_{}", unit.to_lowercase()),
    };
    let labels = if method.ends_with("_family") {
        source::strings(arguments.last()?)
    } else {
        Vec::new()
    };
    Some([
        format!("`berth_{name}{unit}{suffix}`"),
        kind.to_owned(),
        code_list(labels),
        help,
    ])
}
