//! Prints and saves the figures of a run.

use std::path::Path;

use berth_testkit_core::measurement::Section;
use serde_json::json;

use super::machine::Machine;
use crate::error::{Error, Result};

pub fn faults(sections: &[Section]) -> Vec<String> {
    sections
        .iter()
        .flat_map(|section| section.faults.clone())
        .collect()
}

/// Returns whether the run had no fault.
pub fn publish(
    machine: &Machine,
    sections: &[Section],
    json: &Path,
    markdown: Option<&Path>,
) -> Result<bool> {
    let verdicts: Vec<bool> = sections.iter().flat_map(Section::verdicts).collect();
    let reached = verdicts.iter().filter(|is_reached| **is_reached).count();
    let is_correct = faults(sections).is_empty();
    let page = format!(
        "# What was measured\n\n{}.\n{}\n{reached} of {} targets were reached. {}\n",
        machine.line(),
        String::from_iter(sections.iter().map(Section::to_string)),
        verdicts.len(),
        if is_correct {
            "Every address was right."
        } else {
            "WRONG: see above."
        }
    );
    println!("\n{page}");
    if let Some(path) = markdown {
        write(path, &page)?;
    }
    let document = json!({ "machine": machine, "sections": sections });
    write(json, &format!("{document:#}\n"))?;
    Ok(is_correct)
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text)
        .map_err(|error| Error::system(format!("cannot write {}", path.display()), &error))?;
    println!("Saved as {}", path.display());
    Ok(())
}
