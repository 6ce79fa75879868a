//! The rows that benchmarks write, and how they are printed: as Markdown that also lines up in a terminal.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The result of one benchmark.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Section {
    pub title: String,
    pub rows: Vec<Row>,
    pub notes: Vec<String>,
    /// Wrong behaviour, which fails the run. A missed target does not.
    pub faults: Vec<String>,
}

/// One quantity, measured in one or more cases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    pub name: String,
    pub unit: String,
    /// By the name of the case. What could not be measured is `None`.
    pub values: Vec<(String, Option<f64>)>,
    pub comparisons: Vec<Comparison>,
}

/// A case's value or, with a peer, its ratio to the value of that case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Comparison {
    pub case: String,
    pub peer: Option<String>,
    pub target: Option<Target>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    AtLeast(f64),
    AtMost(f64),
}

const ONLY_CASE: &str = "measured";

impl Section {
    pub fn new(title: impl Into<String>, rows: impl IntoIterator<Item = Row>) -> Self {
        Self {
            title: title.into(),
            rows: rows.into_iter().collect(),
            notes: Vec::new(),
            faults: Vec::new(),
        }
    }

    /// For a benchmark that this machine cannot run.
    pub fn skipped(title: &str, reason: &str) -> Self {
        Self::new(title, []).note(format!("Not measured: {reason}."))
    }

    pub fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }

    pub fn with_faults(mut self, faults: impl IntoIterator<Item = String>) -> Self {
        self.faults.extend(faults);
        self
    }

    /// Drops the comparisons of a run that is smaller than their targets assume.
    pub fn judged_if(mut self, is_full_size: bool) -> Self {
        if is_full_size {
            return self;
        }
        for row in &mut self.rows {
            row.comparisons.clear();
        }
        self.note("This run is too small to be judged by the targets.")
    }

    /// For each target, whether it was reached.
    pub fn verdicts(&self) -> Vec<bool> {
        self.comparisons()
            .filter_map(|(row, comparison)| {
                Some(comparison.target?.is_reached(row.figure(comparison)))
            })
            .collect()
    }

    fn comparisons(&self) -> impl Iterator<Item = (&Row, &Comparison)> {
        self.rows.iter().flat_map(|row| {
            row.comparisons
                .iter()
                .map(move |comparison| (row, comparison))
        })
    }
}

impl Row {
    /// Takes one value for each case. NaN means that it could not be measured.
    pub fn new(
        name: impl Into<String>,
        unit: &str,
        cases: impl IntoIterator<Item = impl ToString>,
        values: impl IntoIterator<Item = f64>,
    ) -> Self {
        let mut values = values.into_iter();
        Self {
            name: name.into(),
            unit: unit.to_owned(),
            values: cases
                .into_iter()
                .map(|case| {
                    (
                        case.to_string(),
                        values.next().filter(|value| value.is_finite()),
                    )
                })
                .collect(),
            comparisons: Vec::new(),
        }
    }

    pub fn single(name: impl Into<String>, unit: &str, value: f64) -> Self {
        Self::new(name, unit, [ONLY_CASE], [value])
    }

    /// Sets the same target for every case.
    pub fn target(self, target: Target) -> Self {
        let cases: Vec<String> = self.cases().cloned().collect();
        cases
            .iter()
            .fold(self, |row, case| row.target_of(case, target))
    }

    pub fn target_of(mut self, case: &str, target: Target) -> Self {
        self.comparisons.push(Comparison {
            case: case.to_owned(),
            peer: None,
            target: Some(target),
        });
        self
    }

    /// Shows the ratio of `case` to `peer`, to which the target applies.
    pub fn ratio(mut self, case: &str, peer: &str, target: impl Into<Option<Target>>) -> Self {
        self.comparisons.push(Comparison {
            case: case.to_owned(),
            peer: Some(peer.to_owned()),
            target: target.into(),
        });
        self
    }

    pub fn value(&self, case: &str) -> Option<f64> {
        self.values.iter().find(|(name, _)| name == case)?.1
    }

    fn cases(&self) -> impl Iterator<Item = &String> {
        self.values.iter().map(|(case, _)| case)
    }

    fn figure(&self, comparison: &Comparison) -> Option<f64> {
        let peer = comparison
            .peer
            .as_ref()
            .map_or(Some(1.0), |peer| self.value(peer))?;
        Some(self.value(&comparison.case)? / peer).filter(|figure| figure.is_finite())
    }

    fn label(&self) -> String {
        if self.unit.is_empty() {
            self.name.clone()
        } else {
            format!("{}, {}", self.name, self.unit)
        }
    }

    fn cells(&self) -> Vec<String> {
        let values = self.values.iter().map(|(_, value)| number(*value));
        [self.label()].into_iter().chain(values).collect()
    }

    fn comparison_cells(&self, comparison: &Comparison) -> Vec<String> {
        let label = match (comparison.case.as_str(), &comparison.peer) {
            (case, Some(peer)) => format!("{}: {case} / {peer}", self.name),
            (ONLY_CASE, None) => self.label(),
            (case, None) => format!("{}: {case}", self.label()),
        };
        let figure = self.figure(comparison);
        let (target, verdict) = match comparison.target {
            Some(target) if target.is_reached(figure) => (target.to_string(), "reached"),
            Some(target) => (target.to_string(), "NOT reached"),
            None => (String::new(), ""),
        };
        vec![label, number(figure), target, verdict.to_owned()]
    }
}

impl Target {
    fn is_reached(self, figure: Option<f64>) -> bool {
        figure.is_some_and(|figure| match self {
            Self::AtLeast(least) => figure >= least,
            Self::AtMost(most) => figure <= most,
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(least) => write!(out, "at least {least}"),
            Self::AtMost(most) => write!(out, "at most {most}"),
        }
    }
}

impl fmt::Display for Section {
    /// Neighbouring rows with the same cases share a table.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "\n## {}", escaped(&self.title))?;
        for rows in self
            .rows
            .chunk_by(|row, other| row.cases().eq(other.cases()))
        {
            let head: Vec<&str> = rows[0].cases().map(String::as_str).collect();
            table(out, &head, rows.iter().map(Row::cells))?;
        }
        if self.comparisons().next().is_some() {
            let rows = self
                .comparisons()
                .map(|(row, comparison)| row.comparison_cells(comparison));
            table(out, &["result", "target", "verdict"], rows)?;
        }
        for note in &self.notes {
            writeln!(out, "\n{}", escaped(note))?;
        }
        for fault in &self.faults {
            writeln!(out, "\nWRONG: {}", escaped(fault))?;
        }
        Ok(())
    }
}

/// Each row has a label, and then a cell for each name in `head`.
fn table(
    out: &mut fmt::Formatter<'_>,
    head: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> fmt::Result {
    let mut lines: Vec<Vec<String>> =
        vec![[""].iter().chain(head).map(|cell| escaped(cell)).collect()];
    lines.extend(rows.map(|row| row.iter().map(|cell| escaped(cell)).collect()));
    let widths: Vec<usize> = (0..=head.len())
        .map(|column| {
            lines
                .iter()
                .map(|line| line[column].chars().count())
                .fold(3, usize::max)
        })
        .collect();
    let mut rule = vec!["-".repeat(widths[0])];
    rule.extend(widths[1..].iter().map(|width| "-".repeat(width - 1) + ":"));
    lines.insert(1, rule);
    writeln!(out)?;
    for line in lines {
        write!(out, "| {:1$} |", line[0], widths[0])?;
        for (cell, width) in line.iter().zip(&widths).skip(1) {
            write!(out, " {cell:>width$} |")?;
        }
        writeln!(out)?;
    }
    Ok(())
}

fn number(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value) if value.fract() == 0.0 || value >= 1_000.0 => format!("{value:.0}"),
        Some(value) if value >= 10.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.2}"),
    }
}

/// Escapes what would end a cell or begin a tag.
fn escaped(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "&lt;")
}

/// NaN if there are no values.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let values = sorted(values);
    match values.len() {
        0 => f64::NAN,
        count => (values[(count - 1) / 2] + values[count / 2]) / 2.0,
    }
}

/// The smallest value that so many per cent do not exceed; NaN if there are no values.
pub fn percentile(values: impl IntoIterator<Item = f64>, percent: usize) -> f64 {
    let values = sorted(values);
    let rank = (values.len() * percent).div_ceil(100);
    values
        .get(rank.saturating_sub(1))
        .copied()
        .unwrap_or(f64::NAN)
}

fn sorted(values: impl IntoIterator<Item = f64>) -> Vec<f64> {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values
}

#[cfg(test)]
mod tests {
    use super::Target::{AtLeast, AtMost};
    use super::{Row, Section, median, percentile};

    /// Promise: tables line up, no cell breaks out of one, and a target that was missed or not measured is not reached.
    #[test]
    fn a_section_is_printed() {
        let rate = Row::new("a|b", "1/s", ["we", "they"], [3_000.4, 2_000.0])
            .ratio("we", "they", AtLeast(1.5))
            .target_of("we", AtMost(9.0));
        let absent = Row::single("size", "MB", f64::NAN).target(AtMost(1.0));
        let section = Section::new("Speed", [rate, absent])
            .note("1 < 2")
            .with_faults(["lost".to_owned()]);
        let expected = r"
## Speed

|           |   we | they |
| --------- | ---: | ---: |
| a\|b, 1/s | 3000 | 2000 |

|          | measured |
| -------- | -------: |
| size, MB |        - |

|                 | result |       target |     verdict |
| --------------- | -----: | -----------: | ----------: |
| a\|b: we / they |   1.50 | at least 1.5 |     reached |
| a\|b, 1/s: we   |   3000 |    at most 9 | NOT reached |
| size, MB        |      - |    at most 1 | NOT reached |

1 &lt; 2

WRONG: lost
";
        assert_eq!(section.to_string(), expected);
        assert_eq!(section.verdicts(), [true, false, false]);
        assert!(section.judged_if(false).verdicts().is_empty());
    }

    /// Promise: the median of an even number lies between the middle two, the p99 of twenty is the largest, and nothing gives no number.
    #[test]
    fn medians_and_percentiles() {
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(percentile((1..=20).rev().map(f64::from), 50), 10.0);
        assert_eq!(percentile((1..=20).map(f64::from), 99), 20.0);
        assert!(median([]).is_nan() && percentile([], 50).is_nan());
    }
}
