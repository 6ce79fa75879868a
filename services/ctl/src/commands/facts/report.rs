//! Implements `berthctl facts report`, which streams descriptions of Kubernetes objects from
//! standard input to the leader.

use std::io;
use std::pin::pin;
use std::time::Duration;

use berth_client::{FactsSession, FactsSource};
use berth_conventions::output::print;
use berth_proto::v1::facts_report::Report as Fact;
use clap::Args;
use tokio::sync::mpsc;

use super::line::Line;
use super::lines;
use berthctl_common::error::Error;
use berthctl_common::output::view::facts::Reported;
use berthctl_common::output::{Document, Format};
use berthctl_common::session::Session;

const EXAMPLES: &str = r#"Each line of the input describes one object:
  {"kind":"namespace","name":"shop"}
  {"kind":"node","name":"worker-1","uid":"6f0c"}
  {"kind":"workload","namespace":"shop","name":"StatefulSet/db","replicas":3}
  {"kind":"pod","namespace":"shop","name":"db-0","uid":"81ab","node":"worker-1","owner":"StatefulSet/db",
   "annotations":{"berth.io/static-address":"keep","berth.io/vswitch":"zone-a"}}        (on one line)
  {"kind":"pod","namespace":"shop","name":"db-0","uid":"81ab","gone":true}
  {"kind":"synced"}
List all existing objects before "synced"; they are sent together. Later lines are changes, and are sent as they arrive.

With -o json a line {"acknowledged_line":N} is printed when the leader has accepted the first N lines (empty ones
are not counted).

Without --hold, the report counts for two minutes after the input has ended. If the command is interrupted, the servers wait for the
next report, or for `berthctl operator dismiss`.

Example:
  berthctl facts report --hold < facts.jsonl"#;

/// How long to wait for the servers to acknowledge a report before failing. A longer delay
/// indicates a problem that an administrator must investigate.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
/// The longest time to spend closing the stream.
const END_WITHIN: Duration = Duration::from_secs(5);
/// The maximum number of input lines that are buffered before they are sent.
const LINES_AHEAD: usize = 256;

/// Report nodes, pods and workloads from standard input, one JSON object per line; the report is
/// sent again if the leader changes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Report {
    /// The Kubernetes cluster that the objects belong to
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
    /// A name that identifies the sender of this report; a newer report for the same cluster
    /// replaces an older one
    #[arg(long, value_name = "NAME", default_value = "berthctl")]
    source: String,
    /// When the input ends, stay connected until interrupted, so that the report remains in effect
    #[arg(long)]
    hold: bool,
}

/// Reads reports from standard input, one line at a time.
struct Input {
    lines: mpsc::Receiver<io::Result<String>>,
    ended: bool,
    /// The number of non-empty lines read so far. Each of them is one report.
    read: u64,
    /// The current line number, counting empty lines too. It is used in error messages.
    line: u64,
}

// === impl Report ===

impl Report {
    /// Streams the input to the leader, and returns once the input has ended and every report has
    /// been acknowledged. With `--hold`, it keeps running after that.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let mut input = Input::open();
        let full_list = input.until_synced().await?;
        let source = FactsSource::new(&self.cluster, &self.source);
        let stream = source.start(session.client().clone(), full_list);
        let is_read = self.follow(&stream, &mut input, session.format()).await?;
        if self.hold && is_read {
            // Wait until the process is killed. The stream to the leader is kept alive in the
            // background.
            std::future::pending::<()>().await;
        }
        // Close the stream cleanly, so that the servers expect no further reports.
        stream.end(END_WITHIN).await;
        Ok(Box::new(Reported { lines: input.read }))
    }

    /// Sends each input line as it arrives and prints acknowledgements, until the input has ended
    /// and all lines are acknowledged. Returns false if it stopped early because stdout was closed.
    async fn follow(
        &self,
        stream: &FactsSession,
        input: &mut Input,
        format: Format,
    ) -> Result<bool, Error> {
        let mut acknowledged = 0;
        while !(input.ended && acknowledged == input.read) {
            // Wait for a single acknowledgement that covers all lines read so far. Lines that
            // arrive in the meantime are covered by the next wait.
            let waited_for = input.read;
            let mut settled = pin!(stream.settled(GIVE_UP_AFTER));
            loop {
                tokio::select! {
                    outcome = &mut settled, if acknowledged < waited_for => {
                        outcome?;
                        acknowledged = waited_for;
                        if !acknowledge(format, acknowledged)? {
                            return Ok(false);
                        }
                        break;
                    }
                    refused = stream.refused() => return Err(refused.into()),
                    line = input.next(), if !input.ended => {
                        if let Some(line) = line? {
                            stream.report(line.to_wire());
                        }
                        if acknowledged == waited_for {
                            break;
                        }
                    }
                }
            }
        }
        Ok(true)
    }
}

/// With JSON output, prints that the first `line` reports have been acknowledged. Returns false if
/// stdout is closed.
fn acknowledge(format: Format, line: u64) -> Result<bool, Error> {
    match format {
        Format::Json => print(&format!("{{\"acknowledged_line\":{line}}}")).map_err(Error::Output),
        _ => Ok(true),
    }
}

// === impl Input ===

impl Input {
    /// Starts reading standard input on a separate thread, because it can only be read with
    /// blocking calls.
    fn open() -> Self {
        let (sender, lines) = mpsc::channel(LINES_AHEAD);
        std::thread::spawn(move || {
            for line in lines::lines(io::stdin().lock()) {
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            lines,
            ended: false,
            read: 0,
            line: 0,
        }
    }

    /// Reads the initial list of objects, which consists of all lines before the `synced` line.
    async fn until_synced(&mut self) -> Result<Vec<Fact>, Error> {
        let mut facts = Vec::new();
        while !self.ended {
            match self.next().await? {
                Some(Line::Synced) => return Ok(facts),
                Some(line) => facts.push(line.to_wire()),
                None => {}
            }
        }
        Err(Error::NothingFound {
            what: "the input ended without the required line {\"kind\":\"synced\"}, so nothing was reported to the server"
                .to_owned(),
            next: "see `berthctl facts report --help`".to_owned(),
        })
    }

    /// Reads and parses the next line. Returns `None` for an empty line, and at the end of the
    /// input.
    async fn next(&mut self) -> Result<Option<Line>, Error> {
        let Some(text) = self.lines.recv().await else {
            self.ended = true;
            return Ok(None);
        };
        let text = text.map_err(Error::Input)?;
        self.line += 1;
        // If the input joins several files, each may begin with a byte order mark.
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() {
            return Ok(None);
        }
        self.read += 1;
        let line = self.line;
        Line::parse(text)
            .map(Some)
            .map_err(|source| Error::Line { line, source })
    }
}
