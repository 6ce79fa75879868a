//! Manages the NetworkPolicy tables inside a pod whose packets bypass the node's network stack.

use std::thread;

use tracing::warn;

use super::filter::Filter;
use crate::features::policy::denials::Denials;
use crate::features::policy::sources::{self, Interface};
use crate::features::policy::{self, Link, Place, Policies};
use crate::kernel::nftables::{Nftables, Table};
use crate::model::error::During;
use crate::pods::detour;
use crate::{Attachment, Error, PolicyMode};

#[derive(Debug)]
pub struct SandboxFilter {
    /// Any one of the sandbox's attachments. It is used to find the sandbox's network namespace.
    attachment: Attachment,
    rules: Filter,
    sources: Filter,
    /// The anti-spoofing table that the kernel has rejected, if any. It is stored so that the same
    /// table is not tried again.
    refused: Option<Table>,
    /// The host-side name of the pod's extra veth to the node. It is set only while the node routes
    /// the pod's new Service connections back into the pod, so that they leave through the pod's
    /// own ENI.
    detour_link: Option<String>,
}

impl SandboxFilter {
    pub fn new(attachment: &Attachment) -> Self {
        Self {
            attachment: attachment.clone(),
            rules: Filter::default(),
            sources: Filter::default(),
            refused: None,
            detour_link: None,
        }
    }

    pub fn is_of(&self, attachment: &Attachment) -> bool {
        self.attachment.netns_inode == attachment.netns_inode
    }

    pub fn is_lost(&self) -> bool {
        self.rules.is_lost()
    }

    pub fn detour_link(&self) -> Option<String> {
        self.detour_link.clone()
    }

    /// Writes the policy table and the anti-spoofing table inside the pod. If `mode` is `None` or
    /// `attachments` is empty, removes them.
    pub fn write(
        &mut self,
        policies: &Policies,
        mode: Option<PolicyMode>,
        attachments: &[&Attachment],
    ) -> Result<(), Error> {
        let link =
            |attachment: &&Attachment| policies.link(attachment, attachment.request.interface());
        let links: Vec<Link<'_>> = attachments.iter().map(link).collect();
        let table = mode.map(|mode| policies.table(Place::Pod, mode, &links));
        let mut rules = table.unwrap_or_else(|| Table::empty(policy::id()));
        let pod = self.attachment.request.policy_pod().unwrap_or_default();
        let is_enforced = mode == Some(PolicyMode::Enforce);
        let is_confined = policies.unconfined(&pod).is_none();
        let can_forward = is_enforced && !policies.is_virtual_machine(&pod);
        let first = attachments
            .iter()
            .find(|attachment| can_forward && attachment.request.veth().is_some());
        // Keep the chains that forward Service connections even when no policies remain, because
        // open connections still need them.
        rules
            .chains
            .extend(first.into_iter().flat_map(|_| detour::in_pod(is_confined)));
        let first = first.filter(|_| policies.any_pod_may_be_isolated() && policies.is_known());
        let detour_link = first.and_then(|attachment| Some(attachment.request.node_link()?.0));
        let checked = links
            .iter()
            .filter(|_| is_enforced && is_confined && policies.any_pod_may_be_isolated());
        let sources = sources::in_pod(&Vec::from_iter(checked.map(interface)));
        let has_sources = self.sources.is(&sources) || self.refused.as_ref() == Some(&sources);
        if self.rules.is(&rules) && has_sources && self.detour_link == detour_link {
            return Ok(());
        }
        let forwarded = Vec::from_iter(
            first
                .into_iter()
                .flat_map(|attachment| attachment.request.ips()),
        );
        let sockets = self.inside(|this| {
            this.rules.write(rules)?;
            this.write_sources(sources);
            detour::enable_forwarding(&forwarded)?;
            this.detour_link = detour_link;
            Ok(())
        })?;
        // Close the sockets on another thread. Closing them blocks until the kernel has freed the
        // deleted objects, and the next pod should not wait for that.
        drop(thread::Builder::new().spawn(move || drop(sockets)));
        Ok(())
    }

    /// Writes the anti-spoofing table, which needs the `egress` hook of Linux 5.16. A failure is
    /// only logged, because the pod's policy rules still work without this table.
    fn write_sources(&mut self, sources: Table) {
        if let Err(reason) = self.sources.write(sources.clone()) {
            warn!(%reason, pod = self.attachment.request.pod, "cannot install the pod's anti-spoofing rules, so with NET_RAW it can bypass \
                its NetworkPolicies; drop that capability, or use Linux 5.16 or newer");
            self.refused = Some(sources);
        }
    }

    /// Checks whether another program has changed the pod's tables. If so, the next write replaces
    /// them.
    pub fn verify(&mut self) -> Result<(), Error> {
        let verified = self.inside(|this| {
            this.rules.table.verify();
            this.sources.table.verify();
            Ok(())
        });
        verified.map(drop)
    }

    pub fn read(&mut self, into: &mut Denials) -> Result<(), Error> {
        if !self.rules.has_rules() {
            return self.rules.read(into);
        }
        self.inside(|this| this.rules.read(into)).map(drop)
    }

    /// Runs `work` in the pod's network namespace, unless the sandbox is gone. Returns the nftables
    /// sockets that it used, so that the caller can close them.
    fn inside(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Error> + Send,
    ) -> Result<[Option<Nftables>; 2], Error> {
        let done = self
            .attachment
            .namespace()
            .map(|pod| pod.run(|| work(self)));
        let sockets = [
            self.rules.table.take_socket(),
            self.sources.table.take_socket(),
        ];
        if let Some(done) = done {
            done.during("enter the pod's network namespace")??;
        }
        Ok(sockets)
    }
}

fn interface(link: &Link<'_>) -> Interface {
    Interface {
        name: link.name.clone(),
        addresses: link.addresses.clone(),
        has_egress_rules: link.isolation.egress.is_some(),
    }
}
