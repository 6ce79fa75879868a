//! Implements `berthctl check --cloud`, which shows the differences between the ledger and the
//! cloud.

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Asks the leader to compare the ledger with its most recent scan of the cloud.
pub(super) async fn compare(session: &Session) -> Result<Box<dyn Document>, Error> {
    let request = v1::CompareCloudRequest {};
    let compared = session.client().compare_cloud(request).await?;
    Ok(Box::new(compared))
}
