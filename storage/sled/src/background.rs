//! Detects errors in sled's background threads, which sled only logs.
//!
//! Those threads report a failed write or sync with `log::error!`, and carry on. This module
//! provides a logger that watches for such messages. Once it has seen one, every store in the
//! process fails on its next call. A process must call [`install`] once, before anything else.
//!
//! Even without this logger, our own sync would notice a failed write-back, because the kernel
//! reports that error once to each open file.

use crate::Error;
use log::{Level, LevelFilter, Log, Metadata, Record};
use std::sync::OnceLock;

/// The log target whose errors are ignored. sled uses it for messages about its settings, not about
/// the disk, such as "cache capacity is limited to the cgroup memory limit".
const HARMLESS_TARGET: &str = "sled::config";

static FIRST_FAULT: OnceLock<String> = OnceLock::new();
static WATCH: FaultLogger = FaultLogger;

struct FaultLogger;

/// Installs the process-wide `log` logger that detects sled's background errors. It also forwards
/// the warnings and errors of all libraries to `tracing`.
///
/// # Errors
/// Returns `Logger` if the process already has a logger. The caller should treat this as fatal.
pub fn install() -> Result<(), Error> {
    log::set_logger(&WATCH).map_err(|_| Error::Logger)?;
    log::set_max_level(LevelFilter::Warn);
    Ok(())
}

/// Returns the first error that sled's background threads logged in this process, if any. Used for
/// status pages and metrics.
pub fn fault() -> Option<&'static str> {
    FIRST_FAULT.get().map(String::as_str)
}

/// Returns true if a log record with this target and level reports a failure inside sled.
fn is_fault(target: &str, level: Level) -> bool {
    let from_sled = target == "sled" || target.starts_with("sled::");
    from_sled && level == Level::Error && target != HARMLESS_TARGET
}

// === impl Watch ===

impl Log for FaultLogger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        let source = record.target();
        let message = record.args();
        if is_fault(source, record.level()) {
            FIRST_FAULT.get_or_init(|| format!("{source}: {message}"));
        }
        match record.level() {
            Level::Error => tracing::error!(source, "{message}"),
            Level::Warn => tracing::warn!(source, "{message}"),
            Level::Info | Level::Debug | Level::Trace => {}
        }
    }

    fn flush(&self) {}
}
