//! Generates the manual's reference pages from the chart and the sources, so that they need no list of their own.
//!
//! The page of `berthctl`'s commands needs the program's grammar, so `services/ctl/src/tests/readme` generates it.

mod annotations;
mod errors;
mod grpc;
mod metrics;
mod schemas;
mod source;
#[cfg(test)]
mod tests;

use crate::tree::Tree;

/// The command that rewrites the pages.
pub const REGENERATE: &str = "cargo xtask regenerate";

/// A page's text, or what to change so that it can be generated.
type Generated = Result<String, String>;

/// Each page's path from the repository's root, and its text.
pub fn pages(tree: &Tree) -> Result<Vec<(String, String)>, String> {
    let pages = [
        ("annotations", annotations::page(tree)),
        ("errors", errors::page(tree)?),
        ("grpc", grpc::page(tree)?),
        ("metrics", metrics::page(tree)?),
        ("objects", schemas::objects(tree)?),
        ("values", schemas::values(tree)?),
    ];
    let files = pages.into_iter().map(|(name, text)| {
        (
            format!("deploy/docs/reference/{name}.md"),
            format!("<!-- Generated; do not edit. To update: {REGENERATE} -->\n{text}"),
        )
    });
    Ok(files.collect())
}

/// A Markdown table, after an empty line.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| format!("| {} |\n", cells.map(|text| cell(&text)).join(" | "));
    let lines = [head.map(str::to_owned), head.map(|_| "---".to_owned())];
    let lines: String = lines.into_iter().chain(rows).map(line).collect();
    format!("\n{lines}")
}

/// One line in which no `|` ends the cell, and no `<` outside of code begins a tag.
fn cell(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = line.split('`').enumerate().map(|(at, part)| match at % 2 {
        0 => part.replace('<', "\\<"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`").replace('|', "\\|")
}

/// Each word as code, separated by commas.
fn code_list(words: impl IntoIterator<Item = String>) -> String {
    let words: Vec<String> = words.into_iter().map(|word| format!("`{word}`")).collect();
    words.join(", ")
}
