//! Compares a caller's release with this one.

/// Whether a user agent, such as "berth/0.4.0", names this release or a later one.
pub fn is_upgraded(user_agent: &str) -> bool {
    let theirs = user_agent.strip_prefix("berth/");
    theirs.is_some_and(|theirs| numbers(theirs).ge(numbers(env!("CARGO_PKG_VERSION"))))
}

fn numbers(release: &str) -> impl Iterator<Item = u32> {
    let parts = release.split(['.', '-', '+', ' ']).take(3);
    parts.map_while(|part| part.parse().ok())
}
