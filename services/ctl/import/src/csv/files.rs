//! Opens the files to import and finds their tables. A CSV file has one table, and a workbook has
//! one per sheet.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::Csv;
use super::collected::Collected;
use super::columns;
use super::sheet::Sheet;
use super::text::Unreadable;
use super::within::Within;
use super::workbook::{self, Workbook};
use berthctl_common::error::Error;

fn open(path: &Path) -> Result<Box<dyn Read>, Error> {
    if path == Path::new("-") {
        return Ok(Box::new(std::io::stdin()));
    }
    let path = path.to_owned();
    Ok(Box::new(
        File::open(&path).map_err(|source| Error::Unreadable { path, source })?,
    ))
}

fn refusal(file: &str, why: Unreadable) -> Error {
    Error::with_remedy(format!("{file} {why}"), why.remedy)
}

fn is_same_sheet(left: &str, right: &str) -> bool {
    left.trim().to_lowercase() == right.trim().to_lowercase()
}

impl Csv {
    pub(super) fn collect(&self) -> Result<Collected, Error> {
        let mut all = Collected::new(Within::new(self.within.concat()));
        let mut sheets = Vec::new();
        for path in &self.files {
            let file = path.display().to_string();
            let refused = |why| refusal(&file, why);
            let mut input = open(path)?;
            let mut start = Vec::new();
            (&mut input)
                .take(4)
                .read_to_end(&mut start)
                .map_err(|error| refused(error.into()))?;
            let input = start.as_slice().chain(input);
            if workbook::is_workbook(&start) {
                let book = Workbook::open(input).map_err(refused)?;
                sheets.extend(book.sheets().into_iter().map(|(name, _)| name));
                self.add_workbook(&mut all, &file, book)?;
            } else {
                let mut sheet =
                    Sheet::open(input, self.encoding, &self.columns).map_err(refused)?;
                let stem = path.file_stem().unwrap_or_default().to_string_lossy();
                sheet.titles.read_name(&stem);
                all.add(&file, sheet, &self.cluster, &self.columns)
                    .map_err(refused)?;
            }
        }
        self.check_options(&all, &sheets)?;
        Ok(all)
    }

    fn add_workbook(
        &self,
        all: &mut Collected,
        file: &str,
        mut book: Workbook,
    ) -> Result<(), Error> {
        let mut has_table = false;
        for (name, is_visible) in book.sheets() {
            let label = format!("{file}[{name}]");
            let refused = |why| refusal(&label, why);
            let is_named = self
                .sheets
                .iter()
                .any(|wanted| is_same_sheet(wanted, &name));
            if !is_named && !self.sheets.is_empty() {
                continue;
            }
            if !is_named && !is_visible {
                all.notes.push(format!(
                    "{label} is hidden, and is not imported; to import it, name it with --sheet"
                ));
                continue;
            }
            let csv = book.csv(&name).map_err(refused)?;
            match Sheet::open(csv.as_bytes(), None, &self.columns) {
                Ok(mut sheet) => {
                    has_table = true;
                    sheet.is_ragged = true;
                    sheet.titles.read_name(&name);
                    all.add(&label, sheet, &self.cluster, &self.columns)
                        .map_err(refused)?;
                }
                Err(why) if is_named => return Err(refused(why)),
                // Fail on an unreadable sheet that contains addresses. If it were skipped, pods
                // could be given those addresses.
                Err(mut why) if csv.split('"').any(super::sheet::is_address) => {
                    why.remedy += "; or choose the other sheets with --sheet";
                    return Err(refused(why));
                }
                Err(_) if csv.is_empty() => {}
                Err(_) => all
                    .notes
                    .push(format!("{label} has no addresses, and is not imported")),
            }
        }
        if !has_table && self.sheets.is_empty() {
            return Err(Error::with_remedy(
                format!("{file} has no visible sheet with a column for addresses, subnets or pods"),
                "name a hidden sheet with --sheet, or a column with --column 'HEADER=address'",
            ));
        }
        if !has_table {
            all.notes.push(format!(
                "{file} has no sheet that --sheet names, and is not imported"
            ));
        }
        Ok(())
    }

    /// Fails if a `--sheet`, `--column` or `--within` option matched nothing, since that is
    /// probably a typo.
    fn check_options(&self, all: &Collected, sheets: &[String]) -> Result<(), Error> {
        let is_unknown = |name: &&String| !sheets.iter().any(|sheet| is_same_sheet(sheet, name));
        if let Some(name) = self.sheets.iter().find(is_unknown) {
            let remedy = if sheets.is_empty() {
                "leave it out, because only workbooks have sheets".to_owned()
            } else {
                format!("choose among {}", sheets.join(", "))
            };
            return Err(Error::with_remedy(
                format!("--sheet names {name:?}, which no file has"),
                remedy,
            ));
        }
        let mut headers = self.columns.iter().map(|mapping| &mapping.header);
        if let Some(header) =
            headers.find(|header| !all.headers.contains(&columns::comparable(header)))
        {
            return Err(Error::with_remedy(
                format!("--column names the header {header:?}, which no file has"),
                "write --column 'HEADER=FIELD', with the header as the file spells it",
            ));
        }
        if !self.within.is_empty() && all.is_empty() {
            return Err(Error::with_remedy(
                "no row has an address in --within",
                "name a CIDR around the subnets that you want",
            ));
        }
        Ok(())
    }
}
