//! Implements `berthctl check --repair`, which repairs inconsistent ledger entries or previews the
//! repairs.

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::check::{Repair, Repairs};
use berthctl_common::session::Session;

/// Asks the server which repairs are needed, and applies each as a separate change unless `dry_run`
/// is set. A refused repair is recorded in the result, and the remaining ones are still attempted.
pub(super) async fn repair(
    session: &Session,
    change: &Change,
    dry_run: bool,
) -> Result<Box<dyn Document>, Error> {
    let client = session.client();
    let planned = client
        .plan_repair(v1::PlanRepairRequest { limit: 0 })
        .await?;
    let mut repairs = Repairs::new(dry_run, planned.revision);
    for finding in planned.findings {
        let mut mended = Repair::planned(finding.clone());
        if !dry_run {
            let request = v1::RepairRequest {
                // Leave the request ID empty, so that each repair gets a new one. If all used the
                // user's ID, the server would treat the second repair as a retry of the first.
                change: Some(v1::Change {
                    request_id: String::new(),
                    reason: change.reason_or_default(),
                }),
                mending: finding.mending,
            };
            match client.repair(request).await {
                Ok(answer) => mended.done(answer.revision),
                Err(error) => mended.refused(Error::from(error).to_full_message()),
            }
        }
        repairs.findings.push(mended);
    }
    Ok(Box::new(repairs))
}
