//! Starting: one call at the head of `main`, one guard that lives as long as `main`.

use std::io::IsTerminal;
use std::path::PathBuf;

use tracing::subscriber::{SetGlobalDefaultError, set_global_default};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, Registry, fmt};

use crate::filter::{self, FilterError};
use crate::spans::{Exporter, Started};

/// What is said, how, and to whom.
#[derive(Clone, Debug)]
pub struct Options {
    /// The program: "berthd".
    pub service: String,
    /// Which one of several; empty = not said.
    pub instance: String,
    /// `RUST_LOG`'s language: "info,berthd=debug". None = `RUST_LOG` if that is set, else "info".
    pub filter: Option<String>,
    /// How lines look on stderr.
    pub format: Format,
    /// Where spans go over OTLP/gRPC: "http://127.0.0.1:4317", or https; "" = nowhere. None = as the `OTEL_*` variables say, nowhere without them.
    pub otlp_endpoint: Option<String>,
    /// A file like /etc/hosts that may list the collector. It is read again for each connection.
    pub hosts_file: Option<PathBuf>,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// For people; coloured on a terminal.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// Keeps spans flowing. Dropping it sends what is left, for a few seconds at most.
#[derive(Debug)]
#[must_use = "dropping the guard ends the sending of spans"]
pub struct Guard {
    exporter: Option<Exporter>,
}

/// Why it could not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The filter is not in `RUST_LOG`'s language.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// Spans cannot be sent to this endpoint.
    #[error(
        "cannot export traces to {endpoint:?} (expected an OTLP/gRPC endpoint such as \"http://127.0.0.1:4317\")"
    )]
    Endpoint {
        /// As given.
        endpoint: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// `init` ran before.
    #[error("logging was initialized twice; this is a bug, please report it")]
    Twice(#[from] SetGlobalDefaultError),
}

/// Starts log lines on stderr and, with an endpoint, the sending of spans. Once per process.
pub fn init(options: Options) -> Result<Guard, Error> {
    let filter = filter::read(options.filter.as_deref())?;
    let Started { exporter, trouble } = Exporter::start(&options)?;
    let spans = exporter.as_ref().map(|exporter| exporter.layer(&options));
    let subscriber = Registry::default()
        .with(spans)
        .with(lines(options.format).with_filter(filter));
    // Not `try_init`: it wants to be the `log` crate's logger too, and in berthd that one listens to sled.
    set_global_default(subscriber)?;
    if let Some(reason) = trouble {
        tracing::warn!(
            reason,
            "trace export is disabled: Berth supports only OTLP over gRPC; correct the OTEL_* environment variables to get traces"
        );
    }
    Ok(Guard { exporter })
}

fn lines<S>(format: Format) -> Box<dyn Layer<S> + Send + Sync>
where
    S: tracing::Subscriber + for<'span> tracing_subscriber::registry::LookupSpan<'span>,
{
    // Who reads stderr may go away, as a restarted journal does: it cannot be told of that.
    let layer = { fmt::layer().with_writer(std::io::stderr) }.log_internal_errors(false);
    match format {
        Format::Human => Box::new(layer.with_ansi(std::io::stderr().is_terminal())),
        Format::Json => Box::new(layer.json().flatten_event(true)),
    }
}

// === impl Options ===

impl Options {
    /// Lines for people on stderr, no spans.
    pub fn new(service: &str) -> Self {
        Self {
            service: service.to_owned(),
            instance: String::new(),
            filter: None,
            format: Format::Human,
            otlp_endpoint: None,
            hosts_file: None,
        }
    }
}

// === impl Guard ===

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(exporter) = self.exporter.take()
            && let Err(reason) = exporter.finish()
        {
            tracing::warn!(
                reason,
                "cannot export the remaining traces at shutdown; only these traces are lost, and no action is needed"
            );
        }
    }
}
