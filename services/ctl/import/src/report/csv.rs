//! Displays the result of a spreadsheet import: what happened to each row, or would happen in a dry
//! run.

use std::fmt;

use berth_proto::v1::RowAction;
use serde::{Serialize, Serializer};

use berthctl_common::output::listing::Rows;
use berthctl_common::output::table;
use berthctl_common::output::{Document, Format};

/// The maximum number of rows or subnets that the text output lists individually. The other formats
/// list all of them.
const NAMED_MAX: usize = 50;
/// The maximum length of the reason why a row is refused or skipped.
const CAUSE_BYTES_MAX: usize = 1_000;

/// The result of `berthctl import csv`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// True if this was a dry run, so nothing was changed.
    pub dry_run: bool,
    /// True if all rows are now in the ledger.
    pub applied: bool,
    /// The ledger revision to which this result refers.
    pub revision: u64,
    /// Notes on how the files were read, such as ignored columns.
    pub notes: Vec<String>,
    /// The subnets that the import creates, with the pods that will use each.
    pub new_subnets: Vec<NewSubnet>,
    /// The outcome of each row, in the order of the files.
    pub rows: Vec<Row>,
    /// The output format, which determines the warnings that are printed to stderr.
    #[serde(skip)]
    pub format: Format,
}

/// A subnet that the import creates.
#[derive(Debug, Serialize)]
pub struct NewSubnet {
    /// The subnet's name, as shown in its row of the report.
    pub name: String,
    /// The subnet's CIDRs, one per IP family.
    pub cidrs: Vec<String>,
    /// The subnet's zone, from its row or else from `--zone`.
    pub zone: String,
    /// The number of existing nodes that can take addresses from the subnet.
    pub nodes: usize,
    /// A description of the pods that will get addresses from the subnet.
    pub used_by: String,
}

/// The outcome of importing one row of a file.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The file's name as given on the command line. For a workbook, the sheet's name follows in
    /// brackets.
    pub file: String,
    /// The row's number, as a spreadsheet program would show it.
    pub row: usize,
    #[serde(serialize_with = "as_text")]
    pub kind: ObjectKind,
    /// The name, CIDR or address range of the object that the row describes.
    pub name: String,
    /// The import's action for this row.
    #[serde(serialize_with = "as_text")]
    pub action: RowAction,
    /// The reason why the row was refused or skipped.
    pub cause: String,
    /// True if the row has nothing but a free address. The text output does not list such rows,
    /// because a note summarizes them.
    #[serde(skip)]
    pub is_free: bool,
}

/// The kind of object that a row describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    Subnet,
    Reservation,
    Claim,
    /// The row could not be parsed.
    Unknown,
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Subnet => "subnet",
            Self::Reservation => "reservation",
            Self::Claim => "claim",
            Self::Unknown => "",
        })
    }
}

fn as_text<S: Serializer>(value: &impl fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

impl Row {
    /// Sets the row's action and the reason for it. The reason may quote a cell of any length, so
    /// it is truncated.
    pub fn decide(&mut self, action: RowAction, mut cause: String) {
        cause.truncate(cause.floor_char_boundary(CAUSE_BYTES_MAX));
        self.action = action;
        self.is_free = false;
        self.cause = cause;
    }
}

impl Report {
    fn rows_with_action(&self, action: RowAction) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.action == action)
    }

    fn counts(&self) -> String {
        let actions = [
            RowAction::Create,
            RowAction::Change,
            RowAction::Keep,
            RowAction::Skip,
        ];
        let line = |kind: ObjectKind| {
            let counts = actions.map(|action| {
                self.rows_with_action(action)
                    .filter(|row| row.kind == kind)
                    .count()
                    .to_string()
            });
            [format!("{kind}s")].into_iter().chain(counts).collect()
        };
        let header = ["KIND", "NEW", "CHANGED", "UNCHANGED", "SKIPPED"];
        table::columns(
            &header,
            [
                ObjectKind::Subnet,
                ObjectKind::Reservation,
                ObjectKind::Claim,
            ]
            .map(line),
        )
    }

    /// Formats the table of new subnets and the pods that will use them, with the used subnets
    /// first. Returns an empty string if there are no new subnets or the import was refused.
    fn users(&self) -> String {
        if self.new_subnets.is_empty() || !self.is_success() {
            return String::new();
        }
        let (used, unused): (Vec<_>, Vec<_>) =
            self.new_subnets.iter().partition(|subnet| subnet.nodes > 0);
        let line = |subnet: &&NewSubnet| {
            let cidrs = subnet.cidrs.join(", ");
            let name = if cidrs.starts_with(&subnet.name) {
                cidrs
            } else {
                format!("{} ({cidrs})", subnet.name)
            };
            vec![
                name,
                subnet.zone.clone(),
                subnet.nodes.to_string(),
                subnet.used_by.clone(),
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

    fn causes(&self, action: RowAction, word: &str) -> Vec<String> {
        let line = |row: &Row| {
            let name = if row.name.is_empty() {
                String::new()
            } else {
                format!(" ({} {:.300})", row.kind, row.name)
            };
            format!("{} row {}{name} {word}: {}", row.file, row.row, row.cause)
        };
        let rows = || self.rows_with_action(action).filter(|row| !row.is_free);
        let mut lines: Vec<String> = rows().take(NAMED_MAX).map(line).collect();
        let more = rows().count() - lines.len();
        lines.extend((more > 0).then(|| format!("and {more} more; -o wide shows every row")));
        lines
    }

    fn conclusion(&self) -> String {
        let unchecked = match self.rows_with_action(RowAction::Unchecked).count() {
            0 => String::new(),
            count => format!(", and {count} more were not checked"),
        };
        let changes = self
            .rows_with_action(RowAction::Create)
            .chain(self.rows_with_action(RowAction::Change))
            .count();
        match self.rows_with_action(RowAction::Refuse).count() {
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
        lines.extend(self.causes(RowAction::Skip, "is skipped"));
        lines.extend(self.causes(RowAction::Refuse, "is refused"));
        let counts = if self.is_success() {
            self.counts()
        } else {
            String::new()
        };
        let mut parts = vec![lines.join("\n"), self.users(), counts, self.conclusion()];
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }

    fn listed(&self) -> Option<Rows> {
        let cells = |row: &Row| {
            vec![vec![
                row.file.clone(),
                row.row.to_string(),
                row.kind.to_string(),
                row.name.clone(),
                row.action.into(),
                row.cause.clone(),
            ]]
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
                self.causes(RowAction::Skip, "is skipped"),
                self.causes(RowAction::Refuse, "is refused"),
            ]
            .concat(),
        };
        let users = self.users().lines().map(str::to_owned).collect();
        [self.notes.clone(), causes, users, vec![self.conclusion()]].concat()
    }

    fn is_success(&self) -> bool {
        self.rows_with_action(RowAction::Refuse).next().is_none()
    }
}
