//! Renders one run, or two runs side by side, as a self-contained HTML page.

mod charts;
mod comparison;
mod markup;
mod plot;
mod sections;
#[cfg(test)]
mod tests;

use std::path::Path;

use crate::report::Report;
use crate::{Error, text_file};
use markup::{Html, element, text};

const STYLE: &str = include_str!("html/report.css");
const SCRIPT: &str = include_str!("html/report.js");

/// A run's report, and the name that identifies the run on the page.
pub type Run<'a> = (&'a str, &'a Report);

/// Reads a report from a file that was written with `--json`.
pub fn read_report(path: &Path) -> Result<Report, Error> {
    let file = text_file::open(path).map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })?;
    let lines = text_file::ShortLines {
        input: file,
        run_bytes: 0,
    };
    serde_json::from_reader(std::io::BufReader::new(lines)).map_err(|error| {
        Error::Refused(format!(
            "{} is not a report ({error}); name a file that `run`, `search` or `kubernetes` wrote with --json",
            path.display()
        ))
    })
}

/// Writes the HTML page for one or two runs to `path`.
pub fn write(runs: &[Run], path: &Path) -> Result<(), Error> {
    let written = page(runs).and_then(|page| std::fs::write(path, page));
    written.map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })
}

fn page(runs: &[Run]) -> std::io::Result<String> {
    let body = Html::from_iter([
        cards(runs, "", sections::verdict),
        match runs {
            [first, second] => comparison::tables(*first, *second),
            _ => runs.iter().map(|run| comparison::tiles(run.1)).collect(),
        },
        cards(runs, "Forecast", sections::forecast),
        cards(runs, "Thresholds", sections::thresholds),
        cards(runs, "Search", sections::search),
        cards(runs, "Failures", sections::failures),
        cards(runs, "Elections", sections::elections),
        cards(runs, "Notes", sections::notes),
        figures(runs)?,
        cards(runs, "Requests", sections::requests),
        cards(runs, "Correctness", sections::correctness),
        cards(runs, "Processes", sections::processes),
        cards(runs, "Scenario", sections::scenario),
    ]);
    let names: Vec<&str> = runs.iter().map(|run| run.0).collect();
    let names = text(names.join(" and "));
    Ok(format!(
        r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Berth load test: {names}</title>
<style>{STYLE}</style>
</head>
<body>
<h1>Berth load test <small>{names}</small></h1>
<main>{body}</main>
<script>{SCRIPT}</script>
</body>
</html>
"#
    ))
}

/// Renders one section as a row with a card for each run. The row is omitted if no run has content
/// for it.
fn cards(runs: &[Run], title: &str, section: fn(&Report) -> Option<Html>) -> Html {
    let contents: Vec<_> = runs.iter().map(|run| section(run.1)).collect();
    if contents.iter().all(Option::is_none) {
        return Html::default();
    }
    element("div", "row", side_by_side(runs, title, contents))
}

fn figures(runs: &[Run]) -> std::io::Result<Html> {
    let reports: Vec<&Report> = runs.iter().map(|run| run.1).collect();
    let mut all = Vec::new();
    for figure in charts::figures(&reports) {
        all.push(side_by_side(runs, &figure.title, plot::draw(&figure)?));
    }
    Ok(element("div", "figures", all.into_iter().collect()))
}

fn side_by_side(runs: &[Run], title: &str, contents: Vec<Option<Html>>) -> Html {
    let cards = runs.iter().zip(contents).map(|((name, _), content)| {
        let content = content.unwrap_or_else(|| element("p", "empty", text("None in this run")));
        markup::card(title, (runs.len() > 1).then_some(*name), content)
    });
    cards.collect()
}
