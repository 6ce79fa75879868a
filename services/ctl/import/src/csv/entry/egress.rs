//! Reads the settings of an egress claim (a fixed source address for selected pods) from a row of
//! `berthctl claim list -o csv`.
//!
//! An import is one transaction, which can reserve the claim's address but cannot store its
//! settings. So the import's report shows the command with which the user can restore the settings.

use super::super::columns::Column;
use super::cells::Cells;

/// Returns a note with the `berthctl claim set` command that restores the settings of the egress
/// claim `name`. The import itself restores only the claim's address.
pub(super) fn completion_note(cells: &mut Cells, name: &str) -> Result<String, String> {
    let selector = cells.one(Column::EgressSelector)?;
    let ports = cells.one(Column::EgressPortsPerNode)?;
    let mut words = vec![quoted(name)];
    // An empty selector cell can mean "all pods", or that the file does not include the claim's
    // settings. The ports cell tells these cases apart, because it is filled whenever the settings
    // are included. If they are missing, print a placeholder for the user to fill in.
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

/// Quotes `text` for a shell, unless it contains only safe characters.
fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:=,".contains(letter);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
