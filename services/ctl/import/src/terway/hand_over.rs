//! Makes the changes to Kubernetes and Berth that are needed before and after a node's ENIs are
//! adopted from Terway.

use std::time::{Duration, Instant};

use berth_client::Error as CallError;
use berth_proto::v1::{Change, GetNodePoolRequest};
use serde_json::{Value, json};

use super::config::Pool;
use super::node::{POOL_LABEL, Plan};
use super::survey::{IGNORE_LABEL, Survey, namespace};
use crate::listings;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, name, text};
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::session::Session;

/// How long to wait for Terway to stop, or for Berth to apply a new object.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between checks while waiting for Terway or Berth.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct HandOver<'a> {
    pub kubectl: Kubectl,
    pub session: &'a Session,
}

/// A timer for polling until another program has done something. It holds the time at which the
/// wait began.
pub struct Wait(Instant);

impl Wait {
    pub fn new() -> Self {
        Self(Instant::now())
    }

    pub async fn pause(&self, what: &str, next: &str) -> Result<(), Error> {
        tokio::time::sleep(POLL_INTERVAL).await;
        if self.0.elapsed() < WAIT_TIMEOUT {
            Ok(())
        } else {
            Err(Error::with_remedy(what, next))
        }
    }
}

impl HandOver<'_> {
    /// Creates the VSwitches, PodNetworking rules and NodePool that the plan needs and Berth does
    /// not have yet. Existing ones are left unchanged.
    pub async fn create_objects(&self, plan: &Plan, pool: Option<&Pool>) -> Result<(), Error> {
        for id in &plan.request.planned_vswitches {
            let mut spec = json!({"cloudID": id});
            if plan.is_dual_stack {
                spec["ipv6Cidr"] = "auto".into();
            }
            self.create("VSwitch", id, spec, async || {
                Ok(self.vswitch_name(id).await?.is_some())
            })
            .await?;
        }
        self.create_rules(plan).await?;
        let Some(Pool { name, spec }) = pool else {
            return Ok(());
        };
        let mut spec = spec.clone();
        for id in spec["vSwitchOptions"].as_array_mut().into_iter().flatten() {
            *id = self.vswitch_name(text(id)).await?.into();
        }
        self.create("NodePool", name, spec, async || self.has_pool(name).await)
            .await
    }

    /// Creates the missing PodNetworking rules directly through the servers' API.
    ///
    /// The operator also copies Terway's rules, but would only apply them at its next retry. A pod
    /// that started before then would get the node pool's vSwitch and security groups instead of
    /// the rule's.
    async fn create_rules(&self, plan: &Plan) -> Result<(), Error> {
        let client = self.session.client();
        let known = client
            .list_pod_networkings(Default::default())
            .await?
            .pod_networkings;
        let rules = plan
            .request
            .context
            .iter()
            .flat_map(|context| &context.rules);
        for mut rule in rules
            .filter(|rule| known.iter().all(|existing| existing.name != rule.name))
            .cloned()
        {
            for id in &mut rule.vswitches {
                if let Some(name) = self.vswitch_name(id).await? {
                    *id = name;
                }
            }
            rule.change = Some(Change {
                reason: "berthctl import terway".into(),
                ..Change::default()
            });
            client.set_pod_networking(rule).await?;
        }
        Ok(())
    }

    async fn create(
        &self,
        kind: &str,
        name: &str,
        spec: Value,
        exists: impl AsyncFn() -> Result<bool, Error>,
    ) -> Result<(), Error> {
        if exists().await? {
            return Ok(());
        }
        let object = json!({"apiVersion": "berth.io/v1beta1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.kubectl.apply(&object, &[])?;
        let wait = Wait::new();
        let next = format!(
            "see `kubectl describe {}.berth.io {name}`, and import again",
            kind.to_lowercase()
        );
        while !exists().await? {
            wait.pause(&format!("Berth has not accepted the {kind} {name}"), &next)
                .await?;
        }
        Ok(())
    }

    async fn vswitch_name(&self, id: &str) -> Result<Option<String>, Error> {
        let all = listings::vswitches(self.session).await?;
        Ok(all
            .into_iter()
            .find(|row| row.cloud_id == id)
            .map(|row| row.name))
    }

    async fn has_pool(&self, name: &str) -> Result<bool, Error> {
        let request = GetNodePoolRequest {
            name: name.to_owned(),
            stale: false,
        };
        match self.session.client().get_node_pool(request).await {
            Err(CallError::Refused(_)) => Ok(false),
            answer => Ok(answer.map(|_| true)?),
        }
    }

    /// Labels the node so that Terway's daemon stops and is not scheduled there again. Also sets
    /// the node's pool label if `pool` is given.
    pub fn label(&self, node: &str, pool: Option<&Pool>) -> Result<(), Error> {
        let ignore = format!("{IGNORE_LABEL}=true");
        let pool = pool.map(|pool| format!("{POOL_LABEL}={}", pool.name));
        let mut arguments = vec!["label", "node", node, "--overwrite", &ignore];
        arguments.extend(pool.as_deref());
        self.kubectl.run(&arguments).map(drop)
    }

    /// Deletes Terway's own Node object for `node`, so that Terway's controller stops managing the
    /// node's ENIs.
    ///
    /// In Terway's central IPAM mode, the controller manages them as long as this object exists,
    /// regardless of labels. It removes the object's finalizer once it has stopped, and does not
    /// delete the ENIs.
    pub fn release_node(&self, survey: &Survey, node: &str) -> Result<(), Error> {
        self.delete("nodes", &[node], !survey.has_controller())
    }

    /// Deletes Terway's PodENI and NetworkInterface objects for the ENIs that Berth has taken over.
    ///
    /// We remove the objects' finalizers first. Terway's controller is stopped at this point. If
    /// the finalizers stayed, the controller would delete the ENIs when it starts again.
    pub fn delete_pod_eni_objects(&self, objects: &[Value]) -> Result<(), Error> {
        for object in objects {
            for eni in items(&object["spec"]["allocations"])
                .filter_map(|allocation| allocation["eni"]["id"].as_str())
            {
                self.delete("networkinterfaces", &[eni], true)?;
            }
            self.delete(
                "podenis",
                &[name(object), "--namespace", namespace(object)],
                true,
            )?;
        }
        Ok(())
    }

    fn delete(&self, kind: &str, object: &[&str], skips_finalizers: bool) -> Result<(), Error> {
        let kind = format!("{kind}.network.alibabacloud.com");
        let run = |verb: &str, options: &[&str]| match self
            .kubectl
            .run(&[&[verb, kind.as_str()], object, options].concat())
        {
            // Ignore an object or kind that does not exist. Older Terway releases lack some of
            // these kinds.
            Err(Error::Kubectl { reason, .. })
                if reason.contains("(NotFound)")
                    || reason.contains("doesn't have a resource type") =>
            {
                Ok(())
            }
            done => done.map(drop),
        };
        if skips_finalizers {
            run(
                "patch",
                &[
                    "--type=merge",
                    "--patch",
                    r#"{"metadata":{"finalizers":null}}"#,
                ],
            )?;
        }
        run("delete", &["--timeout=120s"])
    }
}
