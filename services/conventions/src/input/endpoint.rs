//! Normalizes the URL of a server endpoint.

use std::net::Ipv6Addr;

/// Trims an endpoint URL, and adds brackets around an IPv6 host that lacks them. This is needed for
/// URLs built from Kubernetes' Service environment variables, which contain the address without
/// brackets.
pub fn endpoint(text: &str) -> String {
    let text = text.trim();
    let bracketed = || {
        let (scheme, rest) = text.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = authority.rsplit_once(':')?;
        let host: Ipv6Addr = host.parse().ok()?;
        Some(format!("{scheme}://[{host}]:{port}{path}"))
    };
    bracketed().unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::endpoint;

    /// Promise: an IPv6 address and a port are told apart without brackets, and everything else stays as it was said.
    #[test]
    fn brackets_are_added_where_they_are_missing() {
        assert_eq!(endpoint("https://fd00::5:7400"), "https://[fd00::5]:7400");
        assert_eq!(endpoint(" https://::1:7400/ "), "https://[::1]:7400/");
        for whole in [
            "https://[fd00::5]:7400",
            "http://10.0.0.1:7400",
            "http://berth-0:7400",
            "http://[::1]",
            "unix:///run/a:b",
            "berth-0:7400",
        ] {
            assert_eq!(endpoint(whole), whole);
        }
    }
}
