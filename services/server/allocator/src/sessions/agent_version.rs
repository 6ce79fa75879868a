//! Records which release of Berth each session's agent runs.

use super::Sessions;
use berth_domain::id::SessionEpoch;

/// The maximum length of a stored version. A limit is needed, because the caller controls its user
/// agent string.
const VERSION_BYTES_MAX: usize = 32;

impl Sessions {
    /// Records the release from a user agent such as "berth/0.9.0".
    pub fn report_user_agent(&self, session: SessionEpoch, user_agent: &str) {
        let versions = &mut self.state().agent_versions;
        let product = user_agent.split(' ').next().unwrap_or_default();
        match product.strip_prefix("berth/") {
            Some(version) if version.len() <= VERSION_BYTES_MAX => {
                versions.insert(session, version.to_owned())
            }
            _ => versions.remove(&session),
        };
    }

    /// Returns the agent's release, once the agent has called this leader.
    pub fn agent_version(&self, session: SessionEpoch) -> Option<String> {
        self.state().agent_versions.get(&session).cloned()
    }
}
