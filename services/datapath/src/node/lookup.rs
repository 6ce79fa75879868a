//! Finds the node-side interfaces that an attachment uses.

use super::Node;
use crate::host::uplink;
use crate::kernel::{Kernel, Link};
use crate::pods::plan::NodeLinks;
use crate::{Attachment, Error, Uplink};

impl Node {
    pub(super) fn links(
        &mut self,
        kernel: &mut Kernel,
        attachment: &Attachment,
    ) -> Result<NodeLinks, Error> {
        let request = &attachment.request;
        let eni = request
            .mode
            .eni_on_node()
            .map(|mac| self.eni(kernel, mac)?.ok_or(Error::EniMissing(mac)))
            .transpose()?;
        let lacks =
            |name: &str| Error::Broken(vec![format!("the node lacks the interface {name}")]);
        let find = |name: String| kernel.link(&name)?.ok_or_else(|| lacks(&name));
        let veth = request
            .veth()
            .map(|veth| veth.node_name)
            .map(find)
            .transpose()?;
        let uplink = self.uplink_of(kernel, attachment)?;
        Ok(NodeLinks {
            veth,
            uplink: Some(uplink.ok_or_else(|| lacks(&attachment.uplink))?),
            eni,
            has_ipv6: super::has_ipv6(),
            enforces_policies: self.settings.enforces_policies(),
        })
    }

    /// Returns the uplink that the pod was created with. If the uplink has since been added to a
    /// bridge, returns that bridge instead.
    ///
    /// If the resulting interface is gone or has no address, returns the uplink that a new pod
    /// would get.
    pub(super) fn uplink_of(
        &self,
        kernel: &mut Kernel,
        attachment: &Attachment,
    ) -> Result<Option<Link>, Error> {
        let addresses = kernel.addresses()?;
        let named = attachment.request.uplink.as_deref();
        let known = uplink::find_by_name(kernel, &attachment.uplink, &addresses)?;
        let has_address = |link: &Link| addresses.iter().any(|(index, _)| *index == link.index);
        if known.as_ref().is_some_and(has_address) {
            return Ok(known);
        }
        let chosen = Uplink::choose(kernel, &self.settings, named);
        Ok(chosen.ok().map(|uplink| uplink.link).or(known))
    }
}
