//! Forwards the log messages of raft-rs from slog to `tracing`. Warnings and errors keep their
//! level, and the rest is logged at debug level. slog's key-value fields are dropped.

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record};

struct ToTracing;

/// Returns a slog logger that forwards the messages of raft-rs to `tracing`, under the target
/// `raft`.
pub(crate) fn logger() -> Logger {
    Logger::root(ToTracing, slog::o!())
}

// === impl ToTracing ===

impl Drain for ToTracing {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _values: &OwnedKVList) -> Result<(), Never> {
        match record.level() {
            Level::Critical | Level::Error => tracing::error!(target: "raft", "{}", record.msg()),
            Level::Warning => tracing::warn!(target: "raft", "{}", record.msg()),
            _ => tracing::debug!(target: "raft", "{}", record.msg()),
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        match level {
            Level::Critical | Level::Error | Level::Warning => true,
            Level::Info => tracing::enabled!(target: "raft", tracing::Level::DEBUG),
            Level::Debug | Level::Trace => false,
        }
    }
}
