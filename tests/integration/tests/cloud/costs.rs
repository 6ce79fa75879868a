//! Checks that a question costs what its answer costs, by asking it of a small and a large cluster.
//!
//! The costs are the ledger rows and history blocks that the server reads, which only a debug build
//! counts. The clusters have a simulated cloud, so that there are also pools and ENIs to ask about.

mod questions;
mod site;

use berth_testkit::repetitions;
use questions::{INDEXED, READ_EVERYTHING};
use site::{Cost, Site};
use std::collections::BTreeSet;

/// The reference of all commands and options. Another test keeps it equal to berthctl's
/// definitions.
const REFERENCE: &str = include_str!("../../../../deploy/docs/reference/commands.md");

/// Promise: with ten times the unrelated data, a question reads at most twice the rows and blocks.
/// Control: each question that is known to read everything exceeds that bound.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_costs_what_its_answer_costs() {
    let pods = repetitions(16, 200);
    let (small, large) = tokio::join!(Site::build(1, pods), Site::build(10, pods));
    let mut wrong = Vec::new();
    let mut compare = |question: &str, before: Cost, after: Cost, must_grow: bool| {
        let line = format!("{question}: {before}, then {after}");
        println!("{line}");
        let has_grown = after.rows > 2 * before.rows || after.blocks > 2 * before.blocks;
        if has_grown != must_grow {
            wrong.push(line);
        }
    };
    for question in INDEXED {
        compare(question, small.ask(question), large.ask(question), false);
    }
    for question in READ_EVERYTHING {
        compare(question, small.ask(question), large.ask(question), true);
    }
    let before = small.repeat_del_without_node().await;
    let after = large.repeat_del_without_node().await;
    compare("a repeated DEL without its node", before, after, false);
    assert!(
        wrong.is_empty(),
        "add an index for each question that grew, and move each that did not to INDEXED: {wrong:#?}"
    );
}

/// Promise: the test above asks every `list` and `show` command, `history`, `holdings` and
/// `whohas`, each with all its options.
#[test]
fn every_command_and_filter_is_asked() {
    let mut missing = BTreeSet::new();
    let mut commands = 0;
    for section in REFERENCE.split("# berthctl ").skip(1) {
        let command = section.lines().next().expect("a heading");
        let verb = command.rsplit(' ').next().expect("a word");
        if !["list", "show", "history", "holdings", "whohas"].contains(&verb) {
            continue;
        }
        commands += 1;
        let all = INDEXED.iter().chain(READ_EVERYTHING);
        let own = all.filter(|question| question.starts_with(command));
        let words = BTreeSet::from_iter(own.flat_map(|question| question.split(' ')));
        let rows = section.lines().filter(|line| line.starts_with("| `"));
        let options = rows.filter_map(|row| {
            row.split('|')
                .nth(1)?
                .split(['`', ' ', ','])
                .find(|word| word.starts_with("--"))
        });
        // `--follow` selects nothing, and never ends.
        for word in options.chain([verb]).filter(|word| *word != "--follow") {
            if !words.contains(word) {
                missing.insert(format!("{command}: {word}"));
            }
        }
    }
    assert!(commands > 20, "the reference has changed its layout");
    assert!(
        missing.is_empty(),
        "add these to costs/questions.rs: {missing:#?}"
    );
}
