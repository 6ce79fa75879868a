//! What has come of each row of a spreadsheet, or would.

use serde::Serialize;

use crate::output::listing::Rows;
use crate::output::table;
use crate::output::{Document, Format};

/// Of the rows that the text names; other formats have all.
const NAMED_MAX: usize = 50;

/// The cause of a free row. A note sums these rows up, so the text does not name each.
pub const FREE_ROW: &str = "it has nothing but an address, which stays free";

/// The answer of `berthctl import csv`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Nothing was to be changed.
    pub dry_run: bool,
    /// The ledger has all rows now.
    pub applied: bool,
    /// At which that is true.
    pub revision: u64,
    /// How the files were read: columns that are not used, a guessed encoding.
    pub notes: Vec<String>,
    /// Which pods will use each subnet that is created.
    pub new_subnets: Vec<NewSubnet>,
    /// In the files' order.
    pub rows: Vec<Row>,
    /// Decides which warnings go to stderr.
    #[serde(skip)]
    pub format: Format,
}

/// A subnet that the import creates.
#[derive(Debug, Serialize)]
pub struct NewSubnet {
    /// As in its row.
    pub name: String,
    /// One for each IP family.
    pub cidrs: Vec<String>,
    /// From its row, or from --zone.
    pub zone: String,
    /// How many of today's nodes can take addresses from it.
    pub nodes: usize,
    /// Which of their pods, in words.
    pub used_by: String,
}

/// One row of a file.
#[derive(Debug, Serialize)]
pub struct Row {
    /// As it was named; a sheet follows in brackets.
    pub file: String,
    /// As a spreadsheet numbers it.
    pub row: usize,
    /// "subnet", "reservation" or "claim"; empty if the row was not understood.
    pub kind: &'static str,
    /// Its name, CIDR or range.
    pub name: String,
    /// "create", "change", "keep", "skip", "refuse" or "unchecked".
    pub action: String,
    /// Why it is refused or skipped.
    pub cause: String,
}

impl Row {
    /// Sets the action and its cause.
    pub fn decide(&mut self, action: &str, cause: String) {
        (self.action, self.cause) = (action.into(), cause);
    }
}

impl Report {
    fn with(&self, action: &str) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.action == action)
    }

    fn counts(&self) -> String {
        let actions = ["create", "change", "keep", "skip"];
        let line = |kind: &str| {
            let counts = actions.map(|action| {
                self.with(action)
                    .filter(|row| row.kind == kind)
                    .count()
                    .to_string()
            });
            [format!("{kind}s")].into_iter().chain(counts).collect()
        };
        let header = ["KIND", "NEW", "CHANGED", "UNCHANGED", "SKIPPED"];
        table::columns(&header, ["subnet", "reservation", "claim"].map(line))
    }

    /// Empty without new subnets. Those that pods will use come first.
    fn users(&self) -> String {
        if self.new_subnets.is_empty() || !self.holds() {
            return String::new();
        }
        let (used, unused): (Vec<_>, Vec<_>) =
            self.new_subnets.iter().partition(|one| one.nodes > 0);
        let line = |one: &&NewSubnet| {
            let cidrs = one.cidrs.join(", ");
            let name = if cidrs.starts_with(&one.name) {
                cidrs
            } else {
                format!("{} ({cidrs})", one.name)
            };
            vec![
                name,
                one.zone.clone(),
                one.nodes.to_string(),
                one.used_by.clone(),
            ]
        };
        let lines = used.iter().chain(&unused).take(NAMED_MAX).map(line);
        let count = self.new_subnets.len();
        let mut text = format!(
            "New subnets that pods will use: {} of {count}\n",
            used.len()
        );
        text += &table::columns(&["SUBNET", "ZONE", "NODES", "USED BY"], lines);
        if count > NAMED_MAX {
            text += &format!(
                "\nand {} more; -o json shows every subnet",
                count - NAMED_MAX
            );
        }
        text
    }

    fn causes(&self, action: &str, word: &str) -> Vec<String> {
        let line = |row: &Row| {
            let name = if row.name.is_empty() {
                String::new()
            } else {
                format!(" ({} {})", row.kind, row.name)
            };
            format!("{} row {}{name} {word}: {}", row.file, row.row, row.cause)
        };
        let rows = || self.with(action).filter(|row| row.cause != FREE_ROW);
        let mut lines: Vec<String> = rows().take(NAMED_MAX).map(line).collect();
        let more = rows().count() - lines.len();
        lines.extend((more > 0).then(|| format!("and {more} more; -o wide shows every row")));
        lines
    }

    fn verdict(&self) -> String {
        let unchecked = match self.with("unchecked").count() {
            0 => String::new(),
            count => format!(", and {count} more were not checked"),
        };
        let changes = self.with("create").chain(self.with("change")).count();
        match self.with("refuse").count() {
            0 if changes == 0 => "Nothing to change.".into(),
            0 if self.dry_run => {
                "Nothing was changed. Run the command without --dry-run to import these rows."
                    .into()
            }
            0 => format!("Imported (revision {}).", self.revision),
            refused => format!(
                "Nothing was imported: {refused} of {} rows were refused{unchecked}. Correct or remove the refused rows, and run the \
                 command again.",
                self.rows.len()
            ),
        }
    }
}

impl Document for Report {
    fn text(&self) -> String {
        let mut lines = self.notes.clone();
        lines.extend(self.causes("skip", "is skipped"));
        lines.extend(self.causes("refuse", "is refused"));
        let counts = if self.holds() {
            self.counts()
        } else {
            String::new()
        };
        let mut parts = vec![lines.join("\n"), self.users(), counts, self.verdict()];
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }

    fn listed(&self) -> Option<Rows> {
        let cells = |row: &Row| {
            let cells = [
                &row.file,
                &row.row.to_string(),
                row.kind,
                &row.name,
                &row.action,
                &row.cause,
            ];
            vec![cells.map(str::to_owned).to_vec()]
        };
        Some(Rows {
            key: "rows",
            header: &["FILE", "ROW", "KIND", "NAME", "ACTION", "CAUSE"],
            items: self.rows.iter().map(cells).collect(),
        })
    }

    fn left_out(&self) -> Vec<String> {
        let causes = match self.format {
            Format::Table | Format::Json | Format::Yaml => return Vec::new(),
            Format::Wide | Format::Csv => Vec::new(),
            Format::Name => [
                self.causes("skip", "is skipped"),
                self.causes("refuse", "is refused"),
            ]
            .concat(),
        };
        let users = self.users().lines().map(str::to_owned).collect();
        [self.notes.clone(), causes, users, vec![self.verdict()]].concat()
    }

    fn holds(&self) -> bool {
        self.with("refuse").next().is_none()
    }
}
