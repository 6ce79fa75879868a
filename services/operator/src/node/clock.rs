//! Compares the node's clock with the API server's. Address allocation does not depend on the
//! clock, but a node with a wrong clock rejects valid certificates.

use std::convert::Infallible;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use tokio::time::sleep;
use tracing::debug;

use super::reference;
use crate::clock::{TOLERATED_MINUTES, api_server_time};
use crate::events::{event_metadata, warn_once, warning};
use crate::{chain, cluster};

/// How often the node's clock is compared with the API server's.
const CHECK_EVERY: Duration = Duration::from_secs(300);
const REASON: &str = "ClockWrong";

/// Runs forever, and creates a warning event on the Node if its clock is wrong.
pub async fn watch(node: &str, kubeconfig: Option<&Path>) -> Infallible {
    loop {
        if let Err(error) = check_clock(node, kubeconfig).await {
            debug!(error = chain(&*error), "cannot compare the clocks");
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn check_clock(node: &str, kubeconfig: Option<&Path>) -> Result<(), Box<dyn Error>> {
    let kubernetes = cluster::client(kubeconfig).await?;
    let server_time = api_server_time(&kubernetes).await?;
    if let Some(note) = skew_warning(Timestamp::now(), server_time) {
        let mut event = warning(reference(node), "Compare", REASON, &note);
        event.metadata = event_metadata(&reference(node), REASON);
        event.event_time = Some(MicroTime(server_time));
        warn_once(&kubernetes, event).await;
    }
    Ok(())
}

fn skew_warning(local_time: Timestamp, server_time: Timestamp) -> Option<String> {
    let minutes = local_time.duration_since(server_time).as_mins().abs();
    let way = if local_time > server_time {
        "ahead of"
    } else {
        "behind"
    };
    (minutes >= TOLERATED_MINUTES).then(|| {
        format!(
            "this node's clock is {minutes} minutes {way} the API server's, so Berth's agent may reject valid certificates; running pods keep their addresses. Correct the clock, and turn on NTP"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{Timestamp, skew_warning};

    /// Promise: a clock that is off by minutes is reported with its direction; seconds are not.
    #[test]
    fn minutes_are_reported() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let said = |ours| skew_warning(at(ours), at(7_200)).unwrap_or_default();
        assert!(said(0).contains("120 minutes behind"));
        assert!(said(7_500).contains("5 minutes ahead"));
        assert_eq!(said(7_230), "");
    }
}
