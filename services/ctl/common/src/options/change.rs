//! The options of every command that changes something: a reason for the history, and a request ID
//! that makes a retry safe.

use berth_conventions::change_reason;
use berth_proto::v1;
use clap::Args;

/// The maximum length of a change's reason that the servers store.
const REASON_BYTES_MAX: usize = 256;

/// The `--reason` and `--request-id` options of every command that changes something.
#[derive(Debug, Clone, Args)]
pub struct Change {
    /// The reason for the change, up to 256 bytes; recorded in the history [default: "berthctl by"
    /// and your user name]
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    pub reason: Option<String>,
    /// An idempotency key, up to 64 bytes; if you repeat the command with the same key within 10
    /// minutes, you get the first result again
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
}

// === impl Change ===

impl Change {
    /// Converts the options to the API's `Change` message. If the request ID is empty, the client
    /// library generates one.
    pub fn to_wire(&self) -> v1::Change {
        v1::Change {
            request_id: self.request_id.clone().unwrap_or_default(),
            reason: self.reason_or_default(),
        }
    }

    /// Returns the reason given with `--reason`, or else "berthctl by" followed by the user's name.
    pub fn reason_or_default(&self) -> String {
        let user = || std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
        self.reason
            .clone()
            .unwrap_or_else(|| default_reason(user().ok().as_deref()))
    }
}

fn default_reason(user: Option<&str>) -> String {
    let user: String = user.unwrap_or("an unnamed user").chars().take(64).collect();
    change_reason::by_user(&user)
}

pub fn reason(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err(
            "the reason is empty; give a text, or omit --reason to record your user name"
                .to_owned(),
        );
    }
    if text.len() > REASON_BYTES_MAX {
        return Err(format!(
            "the reason is {} bytes long; shorten it to {REASON_BYTES_MAX}",
            text.len()
        ));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{Change, default_reason, reason};

    /// Promise: the history always says why: the words given, else who typed the command.
    #[test]
    fn a_change_always_has_a_reason() {
        let given = Change {
            reason: Some("drill".to_owned()),
            request_id: None,
        };
        assert_eq!(given.to_wire().reason, "drill");
        assert_eq!(default_reason(Some("ada")), "berthctl by ada");
        assert_eq!(default_reason(None), "berthctl by an unnamed user");
    }

    /// Promise: a reason that the servers would cut is refused here, with the limit.
    #[test]
    fn a_reason_has_a_limit() {
        assert!(reason(&"x".repeat(256)).is_ok());
        assert!(reason(&"x".repeat(257)).is_err_and(|error| error.contains("256")));
        assert!(reason("  ").is_err());
    }
}
