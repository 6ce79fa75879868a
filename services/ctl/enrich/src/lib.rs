//! This crate implements `berthctl enrich`. The command reads a log, and annotates each line with
//! the pods that had the line's IP addresses at that time.
//!
//! Read this file, `lib.rs`, first. [`Enrich::run`] is the main loop, and passes the log through
//! these modules:
//!
//! 1. `input` reads the log, and passes on batches of the records that `parser` finds.
//! 2. `cache` determines which addresses in a batch must be looked up. `callers` does the same for
//!    node addresses, which may hide masqueraded pods.
//! 3. `servers` sends those lookups to Berth's servers.
//! 4. `annotation` inserts the resulting names into the records.
//!
//! The log is never decoded and re-encoded, so all of its original bytes are preserved. Apart from
//! this file, only `input` and `servers` do their own I/O.
//!
//! The crate knows nothing of Kubernetes' API or of berthctl's other commands. All its information
//! about pods comes from Berth's servers.

// `println!` and `eprintln!` panic if the output pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod annotation;
mod cache;
mod calendar;
mod callers;
mod connection;
mod event_time;
mod events;
mod fields;
mod holder;
mod input;
mod keys;
mod known_formats;
mod other_times;
mod parser;
mod servers;
mod session;
mod split_time;
mod stamp;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod times;

use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use berth_conventions::output::note;
use clap::Args;
use jiff::Timestamp;
use jiff::civil::Date;

use crate::annotation::Writer;
use crate::cache::HolderCache;
use crate::calendar::{Calendar, DateOrder};
use crate::callers::Callers;
use crate::input::{Batch, Input};
use crate::parser::{InputFormat, Layout, Parser};
use crate::servers::Servers;
use crate::summary::Summary;
use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::options::peer::Peer;
use berthctl_common::output::{Document, Format};
use berthctl_common::session::Session;
use berthctl_common::time::{self, zone};

/// The memory budget for the cache of which pods had which addresses.
const CACHE_BYTES: usize = 64 << 20;
/// The size of the buffer for writing the annotated log.
const WRITE_BYTES: usize = 64 << 10;

const EXAMPLES: &str = "\
Examples:
  berthctl enrich /var/log/ufw.log --time-zone local
  berthctl enrich flows.csv --time-field start,end --address-field srcaddr,dstaddr
  journalctl -kf -o short-iso-precise | berthctl enrich

Text gets a suffix such as [berth 10.0.3.7=shop/web-0], a table gets a column, and JSON the member \"berth\". Nothing else
changes. Near a hand-over, shop/web-0?|shop/web-1 names both holders; ? marks one that is only within the margin.
If a line has several times that lead to different pods, all are named with ?.
A name also gets ? if it depends on an assumed date or time zone; give those with --date and --time-zone.
A node's address stands for the pod that made the line's call, as far as the node's flows tell, and else for all that may have.
Assumptions and counts go to stderr.";

/// Annotate a log: add to each line the pods that had the line's IP addresses at that time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Enrich {
    /// The log to read: text, syslog, CSV, JSON lines, or a flow log of Alibaba Cloud or AWS; it
    /// may be gzipped [default: standard input]
    file: Option<PathBuf>,
    /// The field that holds the time: a column name, JSON path, key, or column number starting
    /// at 1. Give several fields for a start and an end, or for a time that is split into parts
    /// [default: detected]
    #[arg(long, alias = "time-column", value_name = "FIELD", value_delimiter = ',', value_parser = field)]
    time_field: Vec<String>,
    /// The unit of a session's duration, if the log gives it as a plain number: s, ms, us or ns
    /// [default: the unit of the log's layout, if that layout is known]
    #[arg(long, value_name = "UNIT", value_parser = duration_unit_ns, conflicts_with = "time_field")]
    duration_unit: Option<u64>,
    /// Look for addresses only in these fields. If the log is a table, it gets one new column per
    /// field [default: the whole line]
    #[arg(long, alias = "address-column", value_name = "FIELD", value_delimiter = ',', value_parser = field)]
    address_field: Vec<String>,
    /// The log's format [default: detected]
    #[arg(long, value_enum, ignore_case = true, value_name = "FORMAT")]
    input_format: Option<InputFormat>,
    /// How far the log's clock may differ from the servers' clocks. A pod is also named if it had
    /// the address within this margin of the line's time
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = time::parse_distance)]
    margin: Duration,
    /// The destination address and port of the logged connections; overrides what the lines say. It
    /// helps to tell which pod made a connection that a node masqueraded
    #[arg(long, value_name = "ADDRESS:PORT")]
    peer: Option<Peer>,
    /// The year of the first line, if the log's times have no year [default: the most recent year
    /// that fits]
    #[arg(long, value_parser = clap::value_parser!(i16).range(1970..=2099), conflicts_with = "date")]
    year: Option<i16>,
    /// The date of the first line, such as 2026-01-31, if the log's times have no date [default:
    /// the most recent date that fits]
    #[arg(long, value_parser = |text: &str| text.trim().parse::<Date>().map_err(|_| "write a date such as 2026-01-31"))]
    date: Option<Date>,
    /// How to read a date such as 01/02/2026
    #[arg(long, value_enum, ignore_case = true, value_name = "ORDER")]
    date_order: Option<DateOrder>,
    #[command(flatten)]
    freshness: Freshness,
}

fn field(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" | "0" => Err("give a field's name, or its number from 1"),
        name => Ok(name.to_owned()),
    }
}

fn duration_unit_ns(text: &str) -> Result<u64, &'static str> {
    session::unit_ns(text.trim().to_lowercase().as_bytes()).ok_or("write s, ms, us or ns")
}

impl Enrich {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if session.format() != Format::Table {
            return Err(Error::with_remedy(
                "enrich keeps the log's own format",
                "leave out --output",
            ));
        }
        if self.file.is_none() && io::stdin().is_terminal() {
            note("berthctl: no file was named; paste lines of a log, and end with Ctrl-D");
        }
        let parser = self.parser(session)?;
        let zone = parser.calendar.zone.clone();
        let mut input = Input::start(self.file.clone().filter(|path| path != "-"), parser);
        let margin_ms = u64::try_from(self.margin.as_millis()).unwrap_or(u64::MAX);
        let mut cache = HolderCache::new(margin_ms, CACHE_BYTES);
        let servers = Servers {
            client: &session.client_with_long_timeout(),
            stale: self.freshness.stale,
            margin_ms,
        };
        servers.read_gaps(&mut cache).await?;
        let mut summary = Summary::new(self.peer.is_some());
        while let Some(batch) = input.batch().await {
            for (line, doubt) in &batch.doubts {
                note_about(*line, &summary::explain(doubt, &zone, &self.address_field));
            }
            let callers = self
                .look_up(batch, &servers, &mut cache, &mut summary)
                .await
                .inspect_err(|_| {
                    note_about(batch.records[0].line, "the output ends before this line")
                })?;
            match self.print(batch, &cache, &callers, &mut summary) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    return Ok(Box::new(Summary::default()));
                }
                printed => printed.map_err(Error::Output)?,
            }
        }
        input.finish()?;
        Ok(Box::new(summary))
    }

    fn parser(&self, session: &Session) -> Result<Parser, Error> {
        let zone = zone::selected_zone()
            .map_err(|why| Error::with_remedy(why, "or give the log's zone with --time-zone"))?;
        let modified = self.file.as_ref().and_then(|path| {
            let metadata = path.metadata().ok().filter(|metadata| metadata.is_file())?;
            Timestamp::try_from(metadata.modified().ok()?).ok()
        });
        let calendar = Calendar {
            modified,
            is_zone_given: session.connection().time_zone.is_some(),
            year: self.year,
            date: self.date,
            date_order: self.date_order,
            duration_unit_ns: self.duration_unit,
            ..Calendar::new(Timestamp::now(), zone)
        };
        let layout = Layout {
            format: self.input_format,
            time_fields: self.time_field.clone(),
            address_fields: self.address_field.clone(),
        };
        Ok(Parser::new(layout, calendar))
    }

    /// Fetches everything that is needed to annotate `batch`. Stores in `cache` who held each
    /// address. For a node's address, returns the masqueraded pods that may have made the
    /// connection.
    async fn look_up(
        &self,
        batch: &Batch,
        servers: &Servers<'_>,
        cache: &mut HolderCache,
        summary: &mut Summary,
    ) -> Result<Callers, Error> {
        servers
            .ask(cache.pending_lookups(&batch.records), cache)
            .await?;
        let mut callers = Callers::questions(batch, cache, self.peer.unwrap_or_default());
        for gap in servers.ask_callers(&mut callers).await? {
            if let Some(text) = summary.flow_gap(gap) {
                note(&format!("berthctl: {text}"));
            }
        }
        Ok(callers)
    }

    fn print(
        &self,
        batch: &Batch,
        cache: &HolderCache,
        callers: &Callers,
        summary: &mut Summary,
    ) -> io::Result<()> {
        let mut writer = Writer {
            output: BufWriter::with_capacity(WRITE_BYTES, io::stdout().lock()),
            address_fields: &self.address_field,
            cache,
            callers,
        };
        let mut start = 0;
        for record in &batch.records {
            let outcome = writer.write(&batch.bytes[start..], record)?;
            start += record.length;
            let gap = record.period.and_then(|period| cache.gap(period));
            if let Some(text) = summary.count(record, outcome, gap) {
                writer.output.flush()?;
                note_about(record.line, &text);
            }
        }
        writer.output.flush()
    }
}

fn note_about(line: u64, text: &str) {
    note(&format!("berthctl: line {line}: {text}"));
}
