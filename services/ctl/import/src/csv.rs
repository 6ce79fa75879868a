//! Implements `berthctl import csv`, which parses spreadsheets into subnets, reservations and
//! claims. The server decides whether each row is applied or refused.

mod aws;
mod collected;
mod columns;
mod differences;
mod entry;
mod files;
mod free;
mod infoblox;
mod mentions;
mod prefixes;
mod sheet;
mod suggestion;
mod text;
mod titles;
mod unread;
mod users;
mod values;
mod within;
mod workbook;

use std::path::PathBuf;

use berth_address::{AddressRange, parse};
use berth_proto::v1::{self, RowAction};
use clap::Args;
use encoding_rs::Encoding;
use prost::Message;

use crate::listings;
use crate::report::csv::Report;
use berthctl_common::error::Error;
use berthctl_common::options::change::{self, Change};
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use collected::{REQUEST_BYTES_MAX, SPLIT};
use columns::Mapping;

const EXAMPLES: &str = "\
Examples:
  berthctl import csv addresses.csv --dry-run
  berthctl import csv netbox_prefixes.csv netbox_addresses.csv --zone a --owner network-team
  berthctl import csv hosts.csv --column 'Mgmt IP=address' --column Department=owner
  berthctl import csv plan.xlsx --sheet Frankfurt --within 10.1.0.0/16

The header row names the columns. A row with a pod becomes a claim, a row with an address or a range becomes a reservation, and a row with
only a CIDR becomes a subnet:
  name,cidr,zone,address,owner,pod,description
  pods,10.0.3.0/24,a,,,,pods of the shop
  ,,,10.0.3.200-220,network-team,,load balancers
  ,,,10.0.3.7,,shop/db-0,orders database

Exports from NetBox, Infoblox, phpIPAM and AWS work too, as does the -o csv output of `vswitch list`, `reservation list` and `claim list`.
Either all rows of all files are imported, or none. Nothing is deleted, and a second run changes nothing.";

/// The ranges in one `--within` value. The option's type would otherwise be `Vec<Vec<_>>`, which
/// clap interprets as groups of values. The alias hides the inner `Vec` from clap.
type Ranges = Vec<AddressRange>;

/// Import subnets, reservations and fixed addresses from CSV files and Excel workbooks
#[derive(Debug, Args)]
#[command(visible_alias = "xlsx", after_help = EXAMPLES)]
pub struct Csv {
    /// Workbooks (.xlsx, .xls), or CSV files separated by commas, semicolons, tabs or bars; - is
    /// the standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Change nothing; show what would happen, and which rows would be refused and why
    #[arg(long)]
    dry_run: bool,
    /// Say which field the column with this header contains, such as cidr, address, owner, pod,
    /// description, tags.KEY or ignore; may be repeated
    #[arg(long = "column", value_name = "HEADER=FIELD", value_parser = Mapping::parse)]
    columns: Vec<Mapping>,
    /// Read only this sheet of a workbook; may be repeated [default: all visible sheets]
    #[arg(long = "sheet", value_name = "NAME")]
    sheets: Vec<String>,
    /// Import only the subnets and addresses in this CIDR or range; may be repeated
    #[arg(long, value_name = "CIDR", value_parser = parse::ranges)]
    within: Vec<Ranges>,
    /// The zone for new subnets whose CSV row names no zone; "default" spans all zones
    #[arg(long, default_value = "default")]
    zone: String,
    /// The owner for new reservations whose CSV row names no owner
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Do not reserve an address whose row contains nothing but the address [default: skip such
    /// rows only if the sheet lists its whole subnet]
    #[arg(long)]
    skip_bare_rows: bool,
    /// The Kubernetes cluster for claims whose CSV row names no cluster
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
    /// The encoding of all CSV files without a byte order mark, such as windows-1252 or gbk
    /// [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
    /// The reason for the change, up to 256 bytes; recorded in the history [default: "berthctl by"
    /// and your user name]
    #[arg(long, value_name = "TEXT", value_parser = change::reason)]
    reason: Option<String>,
}

fn encoding(name: &str) -> Result<&'static Encoding, String> {
    let unknown = || {
        "unknown encoding; use a name such as windows-1252, windows-1251, gbk or shift_jis"
            .to_owned()
    };
    Encoding::for_label_no_replacement(name.as_bytes()).ok_or_else(unknown)
}

/// If the server rejected the import as too large, adds a hint to use `--within`.
///
/// berthctl has already checked the size of the request. But the server limits the size of the Raft
/// log entry, which can be larger than the request.
fn with_filter_hint(error: berth_client::Error) -> Error {
    let refusal = error.refusal().filter(|refusal| refusal.field == "rows");
    match refusal {
        Some(refusal) => {
            Error::with_remedy(&refusal.message, "or import only a part with --within")
        }
        None => error.into(),
    }
}

impl Csv {
    /// Reads all files, and sends all their rows to the server in one request.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let collected = self.collect()?;
        let subnets = listings::vswitches(session).await?;
        let mut all = collected.finish(&subnets, self.skip_bare_rows);
        let reason = self.reason;
        let request_id = None;
        let request = v1::ImportRowsRequest {
            reason: Change { reason, request_id }.reason_or_default(),
            // If a row was already refused locally, send the other rows as a dry run, so that a
            // single run reports all errors.
            dry_run: self.dry_run || all.rows.iter().any(|row| row.action == RowAction::Refuse),
            default_zone: self.zone,
            default_owner: self.owner.unwrap_or_default(),
            ..all.request
        };
        if request.encoded_len() > REQUEST_BYTES_MAX {
            let what = format!(
                "the import is too large: its {} rows need {} KiB, and the limit is {} KiB",
                all.rows.len(),
                request.encoded_len().div_ceil(1024),
                REQUEST_BYTES_MAX / 1024
            );
            return Err(Error::with_remedy(what, SPLIT));
        }
        let nodes = if request.subnets.is_empty() {
            Vec::new()
        } else {
            listings::nodes(session).await?
        };
        let response = session
            .client_with_long_timeout()
            .import_rows(request.clone())
            .await
            .map_err(with_filter_hint)?;
        for result in response.results {
            if result.action() == RowAction::Create {
                all.notes.extend(all.notes_if_new.remove(&result.row));
            }
            if let Some(row) = all.rows.get_mut(result.row as usize) {
                row.decide(result.action(), result.cause);
            }
        }
        Ok(Box::new(Report {
            dry_run: self.dry_run,
            applied: response.applied,
            revision: response.revision,
            notes: all.notes,
            new_subnets: users::new_subnets(&request, &all.rows, &nodes),
            rows: all.rows,
            format: session.format(),
        }))
    }
}

#[cfg(test)]
mod tests;
