//! Whole command lines, on the files that `tests/workbooks/write.py` writes.

use berth_proto::v1::RowAction;
use clap::{Args, Command, FromArgMatches};

use super::super::Csv;
use super::exports::{rows, sent};
use super::{Prepared, read};

fn import(file: &str, flags: &[&str]) -> Result<Prepared, String> {
    let path = format!("{}/tests/workbooks/{file}", env!("CARGO_MANIFEST_DIR"));
    let matches =
        Csv::augment_args(Command::new("csv")).get_matches_from([&["csv", &path], flags].concat());
    let command = Csv::from_arg_matches(&matches).expect("a command");
    Ok(command
        .collect()
        .map_err(|error| error.to_full_message())?
        .finish(&[], false))
}

/// Promise: a workbook with dates and merged cells gives what its CSV gives, under its own row numbers.
#[test]
fn a_workbook_reads_like_csv() {
    let expected = read("10.1.0.0/24\nip,owner,until\n10.1.0.7,Köln,2031-03-31\n10.1.0.8,Köln\n");
    for file in ["plan.xlsx", "plan.xls"] {
        let all = import(file, &[]).expect(file);
        assert_eq!(all.request, expected.request);
        assert_eq!(rows(&all, RowAction::Unchecked), [3, 3, 4]);
    }
}

/// Promise: no sheet is left out in silence, and one with addresses only on request.
#[test]
fn every_sheet_is_accounted_for() {
    let notes = import("plan.xlsx", &[]).expect("readable").notes.concat();
    assert!(
        notes.contains("[Formulas] is hidden") && notes.contains("[Sheet] has no addresses"),
        "{notes}"
    );
    let refusal = |flags| {
        import("unknown-header.xlsx", flags)
            .err()
            .unwrap_or_default()
    };
    assert!(refusal(&[]).contains("[Other] has no header"));
    assert!(refusal(&["--sheet", "nope"]).contains("Formulas, Other"));
    assert_eq!(refusal(&["--sheet", "10.1.0.0_24"]), "");
}

/// Promise: a formula without a result refuses its row, unless its column is not imported (the control).
#[test]
fn a_formula_without_a_result_is_not_blank() {
    let all = import("plan.xlsx", &["--sheet", "formulas"]).expect("readable");
    assert_eq!(rows(&all, RowAction::Refuse), [2, 3]);
    assert_eq!(sent(&all), ["10.1.0.10 it ()"]);
}
