//! Defines the logging and tracing flags that the agent and the operator share.

use clap::Args;

use crate::{Format, Options};

/// The flags for a program's logs and traces.
#[derive(Clone, Debug, Args)]
pub struct LogFlags {
    /// Where to send traces, as OTLP over gRPC: "http://127.0.0.1:4317", or https [default: from
    /// the OTEL_* variables, else off]
    #[arg(long, env = "BERTH_OTLP_ENDPOINT", value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// The format of log lines
    #[arg(long, env = "BERTH_LOG_FORMAT", value_enum, default_value_t = Format::Human)]
    log_format: Format,
    /// Which messages to log, such as "debug" or "berth_client=debug,warn" [default: info]
    #[arg(long, env = "BERTH_LOG_FILTER", value_name = "FILTER")]
    log_filter: Option<String>,
}

impl LogFlags {
    /// Converts the flags into the options of the program named `service`.
    pub fn options(&self, service: &str) -> Options {
        Options {
            filter: self.log_filter.clone(),
            format: self.log_format,
            otlp_endpoint: self.otlp_endpoint.clone(),
            ..Options::new(service)
        }
    }
}
