//! The idempotency token by which the cloud recognizes a repeated call.

use std::fmt;

/// An idempotency token. Calls with the same token and parameters take effect only once (see "How
/// to ensure idempotence" in the ECS documentation). It has at most 64 ASCII characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientToken(String);

/// The cloud's limit on the length of a token, in characters.
pub const LIMIT: usize = 64;

// === impl ClientToken ===

impl ClientToken {
    /// Returns the token for one step of a cloud job. The token is deterministic, so any leader
    /// that continues the job repeats the same call.
    ///
    /// `attempt` increases only when the step is restarted with different parameters. That needs a
    /// new token, because the cloud would reject the old one.
    pub fn of_step(cluster: &str, job: u64, nonce: u64, step: u32, attempt: u32) -> Self {
        let whose = match nonce {
            // A job without a nonce was started by an older release. Keep the old token format for
            // it, because an earlier leader's call with such a token may still take effect. The old
            // format has a weakness: it cannot tell apart clusters whose names begin alike, or a
            // cluster that was recreated.
            0 => { cluster.chars() }
                .filter(char::is_ascii_alphanumeric)
                .take(12)
                .collect(),
            nonce => format!("{nonce:016x}"),
        };
        Self(format!("berth-{whose}-{job:x}-{step:x}-{attempt:x}"))
    }

    /// Returns the token as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClientToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientToken, LIMIT};

    /// Promise: a step's token is the same for everybody, another for another step, and within the cloud's limit.
    #[test]
    fn a_token_is_its_steps() {
        for nonce in [0, u64::MAX] {
            let token = ClientToken::of_step("5f0c-77aa", 17, nonce, 2, 0);
            assert_eq!(token, ClientToken::of_step("5f0c-77aa", 17, nonce, 2, 0));
            for other in [
                ClientToken::of_step("5f0c-77aa", 18, nonce, 2, 0),
                ClientToken::of_step("5f0c-77aa", 17, nonce, 3, 0),
                ClientToken::of_step("5f0c-77aa", 17, nonce, 2, 1),
            ] {
                assert_ne!(token, other);
            }
            let longest =
                ClientToken::of_step(&"f".repeat(64), u64::MAX, nonce, u32::MAX, u32::MAX);
            assert!(longest.as_str().len() <= LIMIT, "{longest}");
        }
    }

    /// Promise: clusters whose names begin alike, and one that was made anew under its old name, never share a token; a job of before
    /// cluster version 5 keeps the token that its call was made with.
    #[test]
    fn tokens_are_one_clusters_alone() {
        let token = |cluster, nonce| ClientToken::of_step(cluster, 17, nonce, 2, 0);
        assert_ne!(token("production-east-1", 3), token("production-east-2", 4));
        assert_ne!(token("production-east-1", 3), token("production-east-1", 4));
        assert_eq!(token("5f0c-77aa", 0).as_str(), "berth-5f0c77aa-11-2-0");
    }
}
