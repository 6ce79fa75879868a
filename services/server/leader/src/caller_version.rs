//! Compares a caller's Berth version with the version of this server.

/// Returns true if a user agent, such as "berth/0.4.0", names this server's version or a later one.
pub fn is_upgraded(user_agent: &str) -> bool {
    let version = user_agent.strip_prefix("berth/");
    version.is_some_and(|version| numbers(version).ge(numbers(env!("CARGO_PKG_VERSION"))))
}

/// Returns true if an agent of this release, such as "0.8.1", supports egress claims.
///
/// Compares with the release that introduced egress claims. The server's own release would be too
/// strict, because every upgrade replaces the servers before the agents.
pub fn supports_egress_claims(release: &str) -> bool {
    numbers(release).ge([0, 8, 0])
}

fn numbers(release: &str) -> impl Iterator<Item = u32> {
    let parts = release.split(['.', '-', '+', ' ']).take(3);
    parts.map_while(|part| part.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::supports_egress_claims;

    /// Promise: agents serve egress claims from 0.8.0 on, whatever release the servers have.
    /// Control: earlier agents do not.
    #[test]
    fn egress_claims_need_an_agent_of_0_8_0() {
        for release in ["0.8.0", "0.8.0-quick", "0.8.1", "0.10.0", "1.0.0"] {
            assert!(supports_egress_claims(release), "{release}");
        }
        for release in ["0.7.0", "0.7.9", ""] {
            assert!(!supports_egress_claims(release), "{release}");
        }
    }
}
