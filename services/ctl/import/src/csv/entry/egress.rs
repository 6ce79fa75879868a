//! Reads the settings of an egress claim (a fixed source address for selected pods) from a row of
//! `berthctl claim list -o csv`.
//!
//! An import is one transaction, which can reserve the claim's address but cannot store its
//! settings. So the import's report shows the command with which the user can restore the settings.

use super::super::columns::Column;
use super::cells::Cells;

/// Returns the note that tells the user how to complete the imported egress claim `name`.
pub(super) fn completion_note(cells: &mut Cells, name: &str) -> Result<String, String> {
    let selector = cells.one(Column::EgressSelector)?;
    let ports = cells.one(Column::EgressPortsPerNode)?;
    let mut words = vec![quoted(name)];
    // An empty selector cell is ambiguous. If the ports cell is filled, the row includes the
    // claim's settings, so the claim selects all pods. If both cells are empty, the file lacks the
    // settings, so print a placeholder for the user to fill in.
    words.push(match (selector, ports) {
        ("", "") => "--pod-labels SELECTOR".to_owned(),
        ("", _) => "--all-pods".to_owned(),
        _ => format!("--pod-labels {}", quoted(selector)),
    });
    for (flag, value) in [
        ("--destination", cells.one(Column::EgressDestinations)?),
        ("--except", cells.one(Column::EgressExcept)?),
        ("--ports-per-node", ports),
    ] {
        if !value.is_empty() {
            words.push(format!("{flag} {}", quoted(value)));
        }
    }
    Ok(format!(
        "egress claim {name} gets only its address from an import; so that pods use it, then run `berthctl claim set {}`",
        words.join(" ")
    ))
}

/// Quotes `text` if a shell would not pass it on as one unchanged word.
fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:=,".contains(letter);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
