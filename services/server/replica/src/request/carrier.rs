//! The information about an ENI that a node needs in order to send a pod's packets through it.

use berth_domain::id::{EniId, MacAddress};
use berth_domain::row::{Eni, EniKind, EniState, NodePool};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carrier {
    /// The name of the data path mode in the API: "trunk", "exclusive", "ipvlan" or "shared".
    pub mode: &'static str,
    /// The ENI that the pod's address is assigned to.
    pub eni: Arc<Eni>,
    /// The MAC address of the trunk ENI, if `eni` is a member ENI on that trunk.
    pub trunk: Option<MacAddress>,
}

impl Carrier {
    /// Describes the ENI `id`, given all ENIs of its node and the node's pool. Returns `None` if
    /// the node has no such ENI.
    pub fn find<'a>(
        id: &EniId,
        enis: impl Iterator<Item = &'a Arc<Eni>>,
        pool: &NodePool,
    ) -> Option<Self> {
        let enis: Vec<_> = enis.collect();
        let eni = Arc::clone(enis.iter().find(|row| row.id.as_ref() == Some(id))?);
        let is_member = eni.kind == EniKind::Member;
        let trunk = enis
            .iter()
            .find(|row| is_member && row.kind == EniKind::Trunk && row.state == EniState::InUse);
        let mode = match (is_member, pool.mode.shares_enis(), pool.acceleration) {
            (true, ..) => "trunk",
            (_, false, _) => "exclusive",
            (.., true) => "ipvlan",
            _ => "shared",
        };
        Some(Self {
            mode,
            eni,
            trunk: trunk.and_then(|row| row.mac.clone()),
        })
    }
}
