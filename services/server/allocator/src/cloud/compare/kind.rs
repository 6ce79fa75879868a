//! The kinds of differences between the cloud and the ledger, with their remedies.

/// Kinds of differences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The cloud has an ENI of this cluster that the ledger does not know.
    Orphan,
    /// The ledger has an ENI that the cloud does not.
    Vanished,
    /// It is on another machine than the ledger thinks, or on none.
    Elsewhere,
    /// It has lost a tag, and is left alone.
    Untagged,
    /// The ledger has an address on an ENI, and the cloud has it not there.
    Missing,
    /// The cloud has an address on an ENI of ours, and the ledger has it not there.
    Extra,
    /// Somebody else has the address of a claim.
    Lost,
    /// An ENI has other security groups than it should.
    Groups,
    /// Pods keep an ENI in a vSwitch that neither its pool, a rule nor their claims name.
    Outdated,
    /// See [`super::Audit::unowned`].
    Unowned,
    /// A vSwitch is gone, or has another CIDR, zone or VPC.
    VSwitch,
    /// A security group of a pool, a rule or a claim is gone, or in another VPC.
    SecurityGroup,
    /// A node's instance is gone, or has another type or zone.
    Instance,
    /// The cloud forbids a call that the audit needs.
    Unchecked,
}

impl Kind {
    /// For people: "orphan".
    pub fn name(self) -> &'static str {
        match self {
            Self::Orphan => "orphan",
            Self::Vanished => "vanished",
            Self::Elsewhere => "elsewhere",
            Self::Untagged => "untagged",
            Self::Missing => "missing",
            Self::Extra => "extra",
            Self::Lost => "lost",
            Self::Groups => "groups",
            Self::Outdated => "outdated",
            Self::Unowned => "unowned",
            Self::VSwitch => "vswitch",
            Self::SecurityGroup => "security-group",
            Self::Instance => "instance",
            Self::Unchecked => "unchecked",
        }
    }

    /// What is safe to do.
    pub fn repair(self) -> &'static str {
        match self {
            Self::Orphan => {
                "on a node, Berth adopts this ENI once the node's agent has reported. An unused one that this ledger created is deleted after ten \
                 minutes (berthd --orphan-after-s). After a take-over, Berth adopts a detached one if it has a claim's address, or if no \
                 claims were lost since it was made. Any other stays, and may hold lost claims' addresses: unless this is a drill and \
                 the original still runs, use `berthctl eni adopt ENI` or `berthctl eni delete ENI`"
            }
            Self::Vanished => {
                "delete the pods on this ENI, which have no network; their replacements get other ENIs, and Berth forgets this one when \
                 its last pod is gone; a static address without a pod gets a new ENI when its pod starts. But if the ENI is only outside the \
                 resource group of Berth's key, its pods work: move it into that group"
            }
            Self::Elsewhere => {
                "delete the pods on this ENI, which have no network, and detach it from any other instance; Berth then deletes it. New pods \
                 get other ENIs, unless you reattach it to its node's instance"
            }
            Self::Untagged => {
                "add these tags in the cloud console, or drain the node and delete the ENI yourself; until then, Berth does not change \
                 this ENI or put new pods on it"
            }
            Self::Missing => {
                "wait a minute: no new pod gets the address, and Berth assigns it again if a pod or claim has it; if this stays, another \
                 resource has taken it: unassign it there, or delete the pod that uses it"
            }
            Self::Extra => {
                "unassign the address from the ENI in the cloud console, or take it over with `berthctl eni adopt ENI`; until then, Berth does \
                 not give it to pods there. After a restore, it may be a lost claim's, and keeps a detached ENI from being deleted: create \
                 that claim again with `berthctl claim create --address`"
            }
            Self::Groups => {
                "set the ENI's security groups in the cloud console, or, if it follows its pool, the pool's with `berthctl pool set --security-group`, or delete \
                 the pods on this ENI so that Berth replaces it; until then, new pods get other ENIs"
            }
            Self::Outdated => {
                "re-create the pods on this ENI, or keep the vSwitch in the pool as a draining one; no new pod uses the ENI, but it takes a slot"
            }
            Self::Unowned => {
                "this ENI is of an earlier installation, or of another cluster. On a node, Berth adopts it once the node's agent \
                 has reported. Otherwise, if no other cluster lists it (`berthctl eni list`), use `berthctl eni adopt ENI` or `berthctl eni \
                 delete ENI`"
            }
            Self::VSwitch => {
                "give the vSwitch the cloud's CIDR with `berthctl vswitch set`, or replace it in its pools with `berthctl pool set \
                 --vswitch` and in its PodNetworkings, and delete it; then re-create its pods. Until then, new pods get no addresses from it"
            }
            Self::SecurityGroup => {
                "name existing groups with `berthctl pool set POOL --security-group`, or in the NodePool object; until then, the pool's \
                 nodes get no new ENIs. A PodNetworking or claim needs groups of the nodes' VPC too; only its own pods wait"
            }
            Self::Instance => {
                "drain the node and run `berthctl node remove NODE --confirmed-dead`; if the instance still exists, register it again. \
                 Until then, a resized node has the smaller of its two capacities"
            }
            Self::Unchecked => "allow this action in the RAM policy of Berth's credentials",
            Self::Lost => {
                "unassign the address from its new owner in the cloud console so that Berth can take it back, or delete the claim \
                 so that its pod gets another address. If that owner is listed as an orphan, `berthctl eni adopt ENI` is enough"
            }
        }
    }
}
