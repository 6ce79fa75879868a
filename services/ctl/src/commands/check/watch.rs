//! Implements `berthctl check --watch`, which repeats the check at a fixed interval.

use std::time::Duration;

use berthctl_common::error::Error;
use berthctl_common::output::view::check::{CheckSummary, Watched};
use berthctl_common::output::{self, Document};
use berthctl_common::session::Session;

use super::{Replicas, observe};

/// Repeats the check and prints one line each time. Stops after `checks_max` checks or when the
/// output is closed, and returns a summary of all checks.
pub(super) async fn watch(
    session: &Session,
    replicas: &Replicas,
    every: Duration,
    checks_max: Option<u64>,
) -> Result<Box<dyn Document>, Error> {
    let mut watched = Watched::default();
    loop {
        let report = observe::check_once(session, replicas).await?;
        let look: CheckSummary = watched.record(report);
        let is_read = output::print(&look, session.format())?;
        if !is_read || checks_max.is_some_and(|checks_max| watched.looks >= checks_max) {
            return Ok(Box::new(watched));
        }
        tokio::time::sleep(every).await;
    }
}
