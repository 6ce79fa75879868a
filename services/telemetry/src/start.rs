//! Initializes logging and tracing. Call `init` once at the start of `main`, and keep its guard
//! until `main` ends.

use std::io::IsTerminal;
use std::path::PathBuf;

use tracing::subscriber::{SetGlobalDefaultError, set_global_default};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, Registry, fmt};

use crate::environment::Environment;
use crate::filter::{self, FilterError};
use crate::spans::Exporter;

/// The settings for a program's logs and traces.
#[derive(Clone, Debug)]
pub struct Options {
    /// The program's name, such as "berthd".
    pub service: String,
    /// Distinguishes this process from others of the same program in traces. May be empty.
    pub instance: String,
    /// The log filter in `RUST_LOG` syntax, such as "info,berthd=debug". If `None`, `RUST_LOG` is
    /// used if it is set, and otherwise "info".
    pub filter: Option<String>,
    /// The format of the log lines on stderr.
    pub format: Format,
    /// The OTLP/gRPC endpoint to export spans to, such as "http://127.0.0.1:4317" or an https URL.
    /// An empty string disables the export. If `None`, the endpoint comes from the `OTEL_*`
    /// variables, and nothing is exported if they are not set.
    pub otlp_endpoint: Option<String>,
    /// A file in /etc/hosts format that may give the trace collector's address. It is reread for
    /// each connection.
    pub hosts_file: Option<PathBuf>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text, which is coloured on a terminal.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// Keeps the export of spans running. Dropping it exports the remaining spans, which takes at most
/// a few seconds.
#[derive(Debug)]
#[must_use = "dropping the guard ends the sending of spans"]
pub struct Guard {
    exporter: Option<Exporter>,
}

/// The reason why logging and tracing could not be initialized.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log filter is not valid `RUST_LOG` syntax.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// The exporter for this trace endpoint could not be created.
    #[error(
        "cannot export traces to {endpoint:?} (expected an OTLP/gRPC endpoint such as \"http://127.0.0.1:4317\")"
    )]
    Endpoint {
        /// The endpoint as it was configured.
        endpoint: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// `init` was already called in this process.
    #[error("logging was initialized twice; this is a bug, please report it")]
    Twice(#[from] SetGlobalDefaultError),
}

/// Starts logging to stderr, and exporting spans if an endpoint is configured. Call it only once
/// per process.
pub fn init(options: Options) -> Result<Guard, Error> {
    let filter = filter::read(options.filter.as_deref())?;
    let mut environment = Environment::default();
    let exporter = Exporter::start(&options, &mut environment)?;
    let spans = exporter.as_ref().map(|exporter| exporter.layer(&options));
    let subscriber = Registry::default()
        .with(spans)
        .with(lines(options.format).with_filter(filter));
    // Do not use `try_init`, because it also installs a logger for the `log` crate. berthd installs
    // its own, to receive sled's messages.
    set_global_default(subscriber)?;
    for warning in environment.warnings {
        tracing::warn!("{warning}");
    }
    Ok(Guard { exporter })
}

fn lines<S>(format: Format) -> Box<dyn Layer<S> + Send + Sync>
where
    S: tracing::Subscriber + for<'span> tracing_subscriber::registry::LookupSpan<'span>,
{
    // Do not report a failure to write a log line. It happens when the reader of stderr is gone, as
    // when journald restarts. The report would also go to stderr, and fail in the same way.
    let layer = { fmt::layer().with_writer(std::io::stderr) }.log_internal_errors(false);
    match format {
        Format::Human => Box::new(layer.with_ansi(std::io::stderr().is_terminal())),
        Format::Json => Box::new(layer.json().flatten_event(true)),
    }
}

// === impl Options ===

impl Options {
    /// Returns the default options, which log human-readable lines to stderr. Spans are exported
    /// only if the `OTEL_*` variables ask for it.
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
