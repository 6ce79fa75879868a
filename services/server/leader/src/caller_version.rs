//! Compares a caller's Berth version with the version of this server.

use berth_domain::outcome::Refusal;
use berthd_replica::failure::Failure;

/// Returns true if a user agent, such as "berth/0.9.0", names this server's version or a later one.
pub fn is_upgraded(user_agent: &str) -> bool {
    let version = user_agent.strip_prefix("berth/");
    version.is_some_and(|version| numbers(version).ge(numbers(env!("CARGO_PKG_VERSION"))))
}

/// Refuses a user agent that names a release of Berth before 0.9.0. Every other caller is accepted,
/// because it may be a third party's program.
pub fn check_supported(user_agent: &str) -> Result<(), Failure> {
    let product = user_agent.split(' ').next().unwrap_or_default();
    let release = product.strip_prefix("berth/").unwrap_or_default();
    if numbers(release).count() < 3 || numbers(release).ge([0, 9, 0]) {
        return Ok(());
    }
    Err(Failure::Refused(Refusal::Invalid {
        field: "user-agent",
        reason: format!(
            "Berth {release:.32} is too old for these servers, which run {}; upgrade to 0.9.0 first, then to this release",
            env!("CARGO_PKG_VERSION")
        ),
    }))
}

fn numbers(release: &str) -> impl Iterator<Item = u32> {
    let parts = release.split(['.', '-', '+', ' ']).take(3);
    parts.map_while(|part| part.parse().ok())
}
