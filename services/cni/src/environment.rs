//! Reads and validates the environment variables of a CNI call (CNI spec 1.1 §2), before any
//! request is sent.

use std::env;
use std::ffi::OsString;
use std::time::Instant;

use rustix::time::{ClockId, clock_gettime};

use crate::error::{Code, Error};

/// The maximum length of an interface name: Linux's IFNAMSIZ without the terminating zero.
const INTERFACE_BYTES_MAX: usize = 15;
/// The maximum length of a container ID that Berth can store. Real runtimes use 64 bytes.
const CONTAINER_ID_BYTES_MAX: usize = 128;
/// The maximum length of a `TRACEPARENT` value that is forwarded. A W3C trace context normally has
/// 55 bytes.
const TRACE_PARENT_BYTES_MAX: usize = 128;

/// The CNI command, from `CNI_COMMAND` (CNI spec 1.1 §2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Allocates addresses to a container's interface.
    Add,
    /// Releases the interface's addresses.
    Del,
    /// Verifies that the interface still has its addresses.
    Check,
    /// Releases the addresses of all attachments that the runtime does not list as valid.
    Gc,
    /// Reports whether the plugin is ready to serve an ADD.
    Status,
    /// Reports the supported versions of the CNI specification.
    Version,
}

/// The parsed environment variables of one CNI call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The command, from `CNI_COMMAND`.
    pub verb: Verb,
    /// The sandbox's ID, from `CNI_CONTAINERID`. Empty for GC, STATUS and VERSION.
    pub container_id: String,
    /// The interface's name, from `CNI_IFNAME`. Empty for GC, STATUS and VERSION, and for a DEL
    /// that covers all interfaces of the sandbox.
    pub interface: String,
    /// The path of the pod's network namespace, from `CNI_NETNS`. Empty if the namespace no longer
    /// exists.
    pub sandbox: String,
    /// The unparsed value of `CNI_ARGS`.
    pub arguments: String,
    /// The W3C trace context from `TRACEPARENT`, if the runtime is tracing this call.
    pub trace_parent: Option<String>,
    /// An error message, set if the container ID is longer than Berth allows. Every ADD fails with
    /// such an ID, so the container cannot have an address.
    pub beyond_limits: Option<String>,
}

/// The time at which this process started, read from two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    /// The start time in ms since boot (CLOCK_BOOTTIME). It determines the order of an ADD and a
    /// DEL within one boot.
    pub boot_time_ms: u64,
    /// The start time on the monotonic clock, from which the call's deadline is computed.
    pub at: Instant,
}

fn boot_time_ms() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    // The boot-time clock is never negative, so neither conversion can fail.
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let milliseconds = u64::try_from(now.tv_nsec / 1_000_000).unwrap_or(0);
    seconds * 1_000 + milliseconds
}

// === impl Started ===

impl Started {
    /// Reads both clocks. Call this at the very start of `main`.
    pub fn now() -> Self {
        Self {
            boot_time_ms: boot_time_ms(),
            at: Instant::now(),
        }
    }
}

// === impl Verb ===

impl Verb {
    fn parse(text: &str) -> Result<Self, Error> {
        Ok(match text {
            "ADD" => Self::Add,
            "DEL" => Self::Del,
            "CHECK" => Self::Check,
            "GC" => Self::Gc,
            "STATUS" => Self::Status,
            "VERSION" => Self::Version,
            other => {
                let message = format!(
                    "CNI_COMMAND is {other:?}; it must be ADD, DEL, CHECK, GC, STATUS or VERSION"
                );
                return Err(Error::new(Code::BadEnvironment, message));
            }
        })
    }

    /// Returns the environment variables that must be non-empty for this command. `CNI_PATH` is not
    /// required, because it is needed only to run another network's plugins.
    fn required(self) -> &'static [&'static str] {
        match self {
            Self::Add | Self::Check => &["CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"],
            // A DEL without `CNI_IFNAME` releases all interfaces of the sandbox.
            Self::Del => &["CNI_CONTAINERID"],
            Self::Gc | Self::Status | Self::Version => &[],
        }
    }
}

// === impl Environment ===

impl Environment {
    /// Reads and validates this process's environment variables.
    pub fn from_process() -> Result<Self, Error> {
        Self::read(|name| env::var_os(name))
    }

    /// Reads and validates the variables that `get` returns. Fails with CNI error code 4, and names
    /// the missing or invalid variables.
    pub fn read(get: impl Fn(&str) -> Option<OsString>) -> Result<Self, Error> {
        let text = |name: &str| -> Result<String, Error> {
            let value = get(name).unwrap_or_default();
            value.into_string().map_err(|_| {
                Error::new(
                    Code::BadEnvironment,
                    format!("the environment variable {name} is not valid UTF-8; correct it in the program that calls berth-cni"),
                )
            })
        };
        let command = text("CNI_COMMAND")?;
        if command.is_empty() {
            return Err(missing(&["CNI_COMMAND"]));
        }
        let verb = Verb::parse(&command)?;
        let mut absent = Vec::new();
        for name in verb.required() {
            if text(name)?.is_empty() {
                absent.push(*name);
            }
        }
        if !absent.is_empty() {
            return Err(missing(&absent));
        }
        let container_id = text("CNI_CONTAINERID")?;
        let interface = text("CNI_IFNAME")?;
        let names_attachment = verb.required().contains(&"CNI_CONTAINERID");
        let mut beyond_limits = None;
        if names_attachment {
            if !interface.is_empty() {
                check_interface(&interface)?;
            }
            check_container_id(&container_id)?;
            let bytes = container_id.len();
            beyond_limits = (bytes > CONTAINER_ID_BYTES_MAX).then(|| {
                format!(
                    "CNI_CONTAINERID is too long: {bytes} bytes (at most {CONTAINER_ID_BYTES_MAX})"
                )
            });
        }
        Ok(Self {
            verb,
            container_id,
            interface,
            sandbox: text("CNI_NETNS")?,
            arguments: text("CNI_ARGS")?,
            trace_parent: trace_parent(get("TRACEPARENT")),
            beyond_limits,
        })
    }
}

fn missing(names: &[&str]) -> Error {
    let message = format!(
        "{} must be set; berth-cni is a CNI plugin that the container runtime calls. To manage Berth, use berthctl",
        names.join(", ")
    );
    Error::new(Code::BadEnvironment, message)
}

/// Returns true if the text is a valid CNI name: a letter or digit, followed by letters, digits,
/// `_`, `.` and `-` (CNI spec 1.1 §2).
pub fn is_plain_name(text: &str) -> bool {
    let alphanumeric_first = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    let rest = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    alphanumeric_first && text.chars().all(rest)
}

fn check_container_id(text: &str) -> Result<(), Error> {
    if is_plain_name(text) {
        return Ok(());
    }
    let message = format!(
        "CNI_CONTAINERID is {text:?}; it must start with a letter or digit, and contain only letters, digits, '_', '.' and '-'"
    );
    Err(Error::new(Code::BadEnvironment, message))
}

fn check_interface(text: &str) -> Result<(), Error> {
    let reason = if text.len() > INTERFACE_BYTES_MAX {
        format!(
            "is too long: {} bytes (at most {INTERFACE_BYTES_MAX})",
            text.len()
        )
    } else if text == "." || text == ".." {
        "is not a valid interface name; use one such as eth0".to_owned()
    } else if let Some(bad) = text
        .chars()
        .find(|c| matches!(c, '/' | ':') || !c.is_ascii_graphic())
    {
        format!(
            "contains {bad:?}; only printable ASCII characters other than space, slash and colon are allowed"
        )
    } else {
        return Ok(());
    };
    let message = format!("CNI_IFNAME {text:?} {reason}");
    Err(Error::new(Code::BadEnvironment, message))
}

/// Returns the trace context if it is valid as a gRPC header. An invalid value is dropped, because
/// tracing must never make a call fail.
fn trace_parent(value: Option<OsString>) -> Option<String> {
    let text = value?.into_string().ok()?;
    let is_valid = !text.is_empty()
        && text.len() <= TRACE_PARENT_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then_some(text)
}

#[cfg(test)]
mod tests;
