//! Adds the configured resource group to the API calls that need it.
//!
//! In a list call, the group also acts as a filter. That is risky, because Berth treats unlisted
//! resources as deleted. So a list call is first tried without the group. It is repeated with the
//! group only if it was forbidden or returned nothing.

use super::{Client, SetupError};
use crate::alibaba::encode::Request;
use crate::call::Action;
use crate::error::{Cause, Error};
use crate::id::ResourceGroupId;
use crate::provider::Order;
use crate::reply::{Body, EniPage, Reply};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};

const PARAMETER: &str = "ResourceGroupId";
/// If a list action was forbidden without the resource group, it is sent with the group for this
/// long. After that, it is tried without the group again, because the credentials may have been
/// given more rights.
const RECHECK_AFTER: Duration = Duration::from_secs(600);

pub(super) struct ResourceGroup {
    pub id: ResourceGroupId,
    /// The list actions that the cloud allowed only with the resource group, each with the time at
    /// which this was discovered.
    limited: Mutex<BTreeMap<Action, SystemTime>>,
}

/// Reads the resource group from `ALIBABA_CLOUD_RESOURCE_GROUP_ID`.
///
/// # Errors
/// Fails if the variable is neither empty nor a valid resource group ID.
pub fn resource_group(
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<ResourceGroupId>, SetupError> {
    let raw = variable("ALIBABA_CLOUD_RESOURCE_GROUP_ID").unwrap_or_default();
    let text = raw.trim().to_ascii_lowercase();
    if text.is_empty() {
        return Ok(None);
    }
    let is_id = text.strip_prefix("rg-").is_some_and(|rest| {
        !rest.is_empty() && rest.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    });
    let id = ResourceGroupId::new(text).filter(|_| is_id);
    id.map(Some).ok_or(SetupError::ResourceGroup(raw))
}

impl ResourceGroup {
    pub fn new(id: ResourceGroupId) -> Self {
        Self {
            id,
            limited: Mutex::default(),
        }
    }

    pub async fn call(
        &self,
        client: &Client,
        order: &Order,
        mut request: Request,
    ) -> Result<Reply, Error> {
        match order.call.action() {
            _ if request.parameters.iter().any(|(name, _)| name == PARAMETER) => {}
            Action::CreateNetworkInterface => request.parameters.set(PARAMETER, &self.id),
            Action::DescribeNetworkInterfaces
            | Action::DescribeInstances
            | Action::DescribeSecurityGroups
            | Action::DescribeVSwitches => return self.list(client, order, request).await,
            _ => {}
        }
        client.request(order, &request).await
    }

    async fn list(
        &self,
        client: &Client,
        order: &Order,
        mut request: Request,
    ) -> Result<Reply, Error> {
        let action = order.call.action();
        let mut was_forbidden = false;
        if !self.is_limited(action, client.now()) {
            match client.request(order, &request).await {
                Err(error) if error.cause == Cause::Forbidden => was_forbidden = true,
                // If the list is empty, try again with the resource group. Credentials without
                // account-wide rights may get an empty list instead of an error. The list may also
                // really be empty, so the action is not recorded as needing the group.
                Ok(reply) if is_empty(&reply.body) => {}
                answer => return answer,
            }
        }
        request.parameters.set(PARAMETER, &self.id);
        let reply = client.request(order, &request).await?;
        if was_forbidden {
            self.limited().insert(action, client.now());
        }
        Ok(reply)
    }

    fn is_limited(&self, action: Action, now: SystemTime) -> bool {
        let since = self.limited().get(&action).copied();
        since.is_some_and(|since| (since..since + RECHECK_AFTER).contains(&now))
    }

    fn limited(&self) -> MutexGuard<'_, BTreeMap<Action, SystemTime>> {
        self.limited.lock()
    }
}

fn is_empty(body: &Body) -> bool {
    match body {
        Body::Enis(page) => *page == EniPage::default(),
        Body::Instances(instances) => instances.is_empty(),
        Body::SecurityGroups(page) => page.items.is_empty() && page.next.is_none(),
        Body::VSwitches(page) => page.items.is_empty() && page.next.is_none(),
        _ => false,
    }
}
