//! Deletes the test ENIs. This relies on as few of the behaviours under test as possible.

use super::api::POLL_MS;
use super::plan::test_enis;
use super::trial::Trial;
use crate::call::Call;
use crate::conductor::{PATIENCE_MS, SETTLE_MS};
use crate::eni::EniStatus;
use crate::error::{Cause, Error};
use crate::id::EniId;
use std::collections::BTreeSet;

/// Deletes all test ENIs. This includes ENIs whose IDs are unknown, because the response to the
/// create call was lost. Returns a message for each ENI that could not be deleted.
pub(super) async fn delete_all(trial: &Trial<'_>) -> Vec<String> {
    if trial.has_lost_create.get() {
        trial.api.timer.sleep(SETTLE_MS).await;
    }
    let mut left = Vec::new();
    match trial.api.list_vpc(&trial.plan.vswitch.vpc).await {
        Ok(enis) => trial
            .enis
            .borrow_mut()
            .extend(test_enis(&enis, &trial.plan.instance.id)),
        Err(error) => left.push(format!("the search for test ENIs failed: {error}")),
    }
    left.extend(delete_known(trial).await);
    left
}

/// Deletes the test ENIs whose IDs are known, and returns a message for each one that could not be
/// deleted. It goes through the ENIs repeatedly, because a trunk ENI cannot be removed until its
/// member is gone.
pub(super) async fn delete_known(trial: &Trial<'_>) -> Vec<String> {
    let deadline_ms = trial.api.timer.now_ms() + PATIENCE_MS;
    let mut deleted = BTreeSet::new();
    loop {
        let mut left = Vec::new();
        let mut may_pass = false;
        for id in trial.enis.take() {
            let error = match step(trial, &id, &mut deleted).await {
                Ok(true) => continue,
                outcome => outcome.err(),
            };
            may_pass |= error
                .as_ref()
                .is_none_or(|error| error.cause != Cause::Forbidden);
            let why = error.map_or("the cloud still shows it".to_owned(), |error| {
                error.to_string()
            });
            left.push(format!("{id}: {why}"));
            trial.enis.borrow_mut().insert(id);
        }
        if !may_pass || trial.api.timer.now_ms() >= deadline_ms {
            return left;
        }
        trial.api.timer.sleep(POLL_MS).await;
    }
}

/// Takes the next step to delete an ENI, and returns true once the ENI is gone. A new ENI may not
/// appear in lists yet. So being unlisted counts as gone only after a delete call has been made.
async fn step(trial: &Trial<'_>, id: &EniId, deleted: &mut BTreeSet<EniId>) -> Result<bool, Error> {
    let api = trial.api;
    if let Some(eni) = api
        .find(id)
        .await?
        .filter(|eni| eni.status == EniStatus::InUse)
    {
        // Name the spare instance in the detach call, so that the call can never detach an ENI from
        // another instance.
        let trunk = eni.attachment.and_then(|on| on.trunk);
        api.call(Call::DetachNetworkInterface(
            trial.attachment(id, trunk.as_ref()),
        ))
        .await?;
        deleted.remove(id);
    }
    if !deleted.contains(id) {
        match api
            .call(Call::DeleteNetworkInterface { eni: id.clone() })
            .await
        {
            Err(error) if error.cause != Cause::NoSuchEni => return Err(error),
            _ => deleted.insert(id.clone()),
        };
    }
    Ok(api.find(id).await?.is_none())
}
