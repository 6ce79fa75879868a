//! Finds the node's ENIs by their MAC addresses.

use super::Node;
use crate::kernel::{Kernel, Link};
use crate::pods::links;
use crate::{Attachment, Error, Mac};

impl Node {
    /// Checks whether the pod's exclusive ENI has returned to the node, and if so, restores its
    /// earlier name and state. Returns true if the ENI is back, or if the pod had no exclusive ENI.
    ///
    /// When a network namespace is deleted, the kernel returns its interfaces only after a delay,
    /// and under a generated name.
    pub(super) fn is_eni_back(
        &mut self,
        kernel: &mut Kernel,
        attachment: &Attachment,
    ) -> Result<bool, Error> {
        let Some(before) = &attachment.before else {
            return Ok(true);
        };
        let eni = self.eni(kernel, attachment.request.mac())?;
        eni.map_or(Ok(false), |eni| {
            links::restore(kernel, &eni, before).map(|()| true)
        })
    }

    /// Returns true if the ENI exists, either on the node or inside the pod that uses it
    /// exclusively.
    pub fn has_eni(&mut self, mac: Mac) -> Result<bool, Error> {
        let in_pods = self
            .attachments
            .values()
            .filter(|attachment| attachment.before.is_some() && attachment.request.mac() == mac);
        for pod in in_pods.filter_map(Attachment::namespace) {
            if pod
                .run_with_kernel(Kernel::links)?
                .iter()
                .any(|link| link.is_eni(mac))
            {
                return Ok(true);
            }
        }
        Ok(self.eni(&mut Kernel::open()?, mac)?.is_some())
    }

    pub(super) fn eni(&mut self, kernel: &mut Kernel, mac: Mac) -> Result<Option<Link>, Error> {
        let known = self
            .enis
            .remove(&mac)
            .map(|index| kernel.link_at(index))
            .transpose()?;
        let found = match known.flatten().filter(|link| link.is_eni(mac)) {
            None => kernel.links()?.into_iter().find(|link| link.is_eni(mac)),
            known => known,
        };
        self.enis.extend(found.iter().map(|link| (mac, link.index)));
        Ok(found)
    }
}
