//! Implements the output options that all list commands share: `--filter`, `--sort-by`, `--limit`
//! and `--watch`.

mod filter;
mod sheet;

use std::io::IsTerminal;

use berth_conventions::output::escape;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use serde_json::Value;

use crate::error::Error;
use crate::output::{self, Document, Format, quoting};
pub use filter::Filter;
pub use sheet::Rows;
use sheet::Sheet;

const LIST_COMMANDS: [&str; 8] = [
    "list", "holdings", "sessions", "forecast", "top", "flows", "denials", "refusals",
];
const SHOW_COMMANDS: [&str; 5] = ["show", "status", "explain", "whohas", "trace"];
/// The longest name that Kubernetes allows for a namespace.
const NAMESPACE_BYTES_MAX: usize = 63;

/// The user's options for filtering, sorting, limiting and displaying a list.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    filters: Vec<Filter>,
    sort_by: Option<String>,
    limit: Option<u32>,
    /// True if the column headers should be omitted.
    pub no_headers: bool,
    /// True if the output may be shown in a pager.
    pub pages: bool,
    /// True if the result should be printed again whenever it changes.
    pub watch: bool,
}

/// A command's result, formatted and ready to be printed.
#[derive(Debug)]
pub struct Rendered {
    /// The text for standard output.
    pub text: String,
    /// Notes to print to stderr. They tell the user what is missing from `text`, for example the
    /// items beyond `--limit`.
    pub left_out: Vec<String>,
    format: Format,
}

impl Rendered {
    /// Prints the text to stdout and the notes to stderr. Returns false if stdout was closed.
    pub fn print(&self) -> Result<bool, Error> {
        let is_read = output::print_rendered(&self.text, self.format)?;
        if is_read {
            output::note_left_out(&self.left_out);
        }
        Ok(is_read)
    }
}

/// Adds options such as `--filter` and `--watch` to every read-only subcommand of `command`, at any
/// depth.
///
/// Commands that change something do not get these options. `--watch` would repeat the change, and
/// `--filter` would wrongly suggest that only the matching items are changed.
pub fn with_options(command: Command) -> Command {
    let option = |name: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .help(help)
            .help_heading("Output options")
    };
    let flag = |name, help| option(name, help).action(ArgAction::SetTrue);
    let filter = option(
        "filter",
        "Only items whose column or JSON field matches: =, !=, <, <=, >, >=, or ~ for a substring; may be repeated",
    );
    let shared = [
        filter
            .value_name("FIELD=VALUE")
            .action(ArgAction::Append)
            .value_parser(Filter::all),
        option(
            "sort-by",
            "Order by this column or JSON field; -FIELD puts the largest first",
        )
        .value_name("FIELD")
        .allow_hyphen_values(true),
        flag("no-headers", "Do not print column headers"),
        flag("no-pager", "Do not use $BERTH_PAGER, $PAGER or less"),
    ];
    // Use different argument IDs for these two options, because `history` has its own `--limit` and
    // `check` has its own `--watch`.
    let limit = option("first", "Show at most this many items")
        .long("limit")
        .value_name("COUNT")
        .value_parser(value_parser!(u32).range(1..));
    let watch = flag("again", "Print the result again whenever it changes")
        .long("watch")
        .short('w');
    match command.get_name() {
        "history" => command.args(shared),
        name if LIST_COMMANDS.contains(&name) => command.args(shared).args([limit, watch]),
        name if SHOW_COMMANDS.contains(&name) => command.arg(watch),
        _ => command.mut_subcommands(with_options),
    }
}

impl Listing {
    /// Reads the listing options of the innermost subcommand from the parsed command line.
    pub fn from_matches(matches: &ArgMatches) -> Self {
        if let Some((_, verb)) = matches.subcommand() {
            return Self::from_matches(verb);
        }
        let flag = |id| matches.try_get_one::<bool>(id).ok().flatten().copied();
        let filters = matches.try_get_many::<Vec<Filter>>("filter").ok().flatten();
        Self {
            filters: filters.into_iter().flatten().flatten().cloned().collect(),
            sort_by: matches.try_get_one("sort-by").ok().flatten().cloned(),
            limit: matches.try_get_one("first").ok().flatten().copied(),
            no_headers: flag("no-headers") == Some(true),
            pages: flag("no-pager") == Some(false),
            watch: flag("again") == Some(true),
        }
    }

    /// Returns true if `items` rows are enough for the output, so that no more pages need to be
    /// fetched. We need one row more than `--limit`, because that row shows whether the list was
    /// truncated.
    pub fn is_enough(&self, items: usize) -> bool {
        self.filters.is_empty()
            && self.sort_by.is_none()
            && self.limit.is_some_and(|limit| items > limit as usize)
    }

    /// Returns the `--filter` conditions, all of which an item must meet.
    pub fn filters(&self) -> &[Filter] {
        &self.filters
    }

    /// Returns NAME if the user passed `--filter namespace=NAME`. The server can then use its
    /// namespace index instead of listing everything. Like the filter, it ignores letter case.
    ///
    /// Returns `None` unless NAME is a plain name. For example, `10` and `yes` are not plain,
    /// because the filter reads them as a number and a boolean. The filter and the index could then
    /// match different items.
    pub fn namespace(&self) -> Option<String> {
        let is_name = |text: &str| {
            text.len() <= NAMESPACE_BYTES_MAX
                && text.starts_with(|first: char| first.is_ascii_lowercase())
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && !["yes", "no", "true", "false"].contains(&text)
        };
        let mut equalities = self
            .filters
            .iter()
            .filter(|filter| matches!(filter.operator, "=" | "=="));
        let filter =
            equalities.find(|filter| filter.is_on("namespace") && is_name(&filter.value))?;
        Some(filter.value.clone())
    }

    /// Returns true if nothing can be printed until all items have been fetched, for example
    /// because they must be sorted.
    pub fn needs_all(&self, format: Format) -> bool {
        let is_paged = self.pages
            && matches!(format, Format::Table | Format::Wide)
            && std::io::stdout().is_terminal();
        self.sort_by.is_some() || self.limit.is_some() || self.watch || is_paged
    }

    /// Returns how many matching items the output needs from the start of the list, or `None` if it
    /// needs all of them. The number is `--limit` plus one, because the extra item shows whether
    /// the list was truncated.
    pub fn first_needed(&self) -> Option<usize> {
        let limit = self.limit.filter(|_| self.sort_by.is_none())?;
        Some(limit as usize + 1)
    }

    /// Applies the filters to the list in `document`. Returns one boolean per item, which is true
    /// if the item passes all filters.
    pub fn filter_results(&self, document: &dyn Document) -> Result<Vec<bool>, Error> {
        let rows = document.listed().unwrap_or_default();
        let mut verdicts = vec![self.filters.is_empty(); rows.items.len()];
        if !self.filters.is_empty() {
            let sheet = self.sheet(rows, document.json().map_err(Error::Json)?)?;
            sheet.items().for_each(|item| verdicts[item] = true);
        }
        Ok(verdicts)
    }

    /// Formats `document` for printing, applying the filters, the sort order and the limit.
    pub fn render(&self, document: &dyn Document, format: Format) -> Result<Rendered, Error> {
        let mut left_out = document.left_out();
        let text = if document.is_printed() {
            String::new()
        } else {
            self.text(document, format, &mut left_out)?
        };
        left_out.extend_from_slice(document.hints());
        Ok(Rendered {
            text,
            left_out,
            format,
        })
    }

    fn text(
        &self,
        document: &dyn Document,
        format: Format,
        left_out: &mut Vec<String>,
    ) -> Result<String, Error> {
        let is_whole = self.filters.is_empty() && self.sort_by.is_none() && self.limit.is_none();
        if format == Format::Table && is_whole && !self.no_headers {
            return quoting::text(document);
        }
        let json = document.json().map_err(Error::Json)?;
        let is_data = format.is_data();
        if is_data && is_whole {
            return data(
                &with_left_out(json, left_out),
                format,
                document.is_one_of_many(),
            );
        }
        let mut sheet = match (document.listed(), format) {
            (None, Format::Table | Format::Wide) => return quoting::text(document),
            (None, Format::Name) => {
                return match json["name"].as_str() {
                    Some(name) => Ok(escape::line(name).into_owned()),
                    None => quoting::text(document),
                };
            }
            (rows, _) => self.sheet(rows.unwrap_or_default(), json)?,
        };
        if matches!(format, Format::Table | Format::Wide) {
            sheet.rows_mut().for_each(|cells| document.reword(cells));
        }
        if let Some(columns) = document.table_columns() {
            sheet.columns = columns;
        }
        if let Some(names) = document.fixed_columns(format) {
            sheet.select(&names);
        }
        if let Some(limit) = self
            .limit
            .filter(|limit| sheet.items().count() > *limit as usize)
        {
            sheet.truncate(limit as usize);
            left_out.push(format!(
                "only the first {limit} items are shown; raise --limit, or omit it"
            ));
        }
        if is_data {
            data(
                &with_left_out(sheet.into_json(), left_out),
                format,
                document.is_one_of_many(),
            )
        } else {
            Ok(sheet.text(format, !self.no_headers))
        }
    }

    fn sheet(&self, rows: Rows, json: Value) -> Result<Sheet, Error> {
        let mut sheet = Sheet::new(rows, json);
        for filter in &self.filters {
            sheet.retain(filter)?;
        }
        if let Some(field) = &self.sort_by {
            sheet.sort(field)?;
        }
        Ok(sheet)
    }
}

/// Adds the notes in `left_out` to a JSON object as the field `left_out`. The field is omitted if
/// there are no notes.
pub(crate) fn with_left_out(mut json: Value, left_out: &[String]) -> Value {
    if let Some(fields) = json.as_object_mut().filter(|_| !left_out.is_empty()) {
        fields.insert("left_out".into(), left_out.into());
    }
    json
}

pub(crate) fn data(json: &Value, format: Format, is_one_of_many: bool) -> Result<String, Error> {
    let yaml = || {
        serde_saphyr::to_string(&quoting::Yaml(json))
            .map_err(|error| Error::with_remedy(error, "use -o json"))
    };
    Ok(match (format, is_one_of_many) {
        (Format::Yaml, true) => format!("---\n{}", yaml()?),
        (Format::Yaml, false) => yaml()?,
        (_, true) => json.to_string(),
        (_, false) => format!("{json:#}"),
    })
}
