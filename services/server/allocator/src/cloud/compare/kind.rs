//! The kinds of differences between the cloud and the ledger, with their remedies.

/// A kind of difference between the cloud and the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The cloud has an ENI of this cluster that is missing from the ledger.
    Orphan,
    /// An ENI in the ledger no longer exists in the cloud.
    Vanished,
    /// An ENI is attached to a different instance than the ledger records, or is unexpectedly
    /// detached.
    Elsewhere,
    /// An ENI has lost a required tag, so Berth does not change it.
    Untagged,
    /// The ledger records an address on an ENI, but the ENI does not have that address in the
    /// cloud.
    Missing,
    /// One of our ENIs has an address in the cloud that the ledger does not record on that ENI.
    Extra,
    /// Another cloud resource has taken the address of a claim.
    Lost,
    /// An ENI has the wrong security groups.
    Groups,
    /// Pods still use an ENI in a vSwitch that is no longer configured. Neither the node's pool,
    /// nor a PodNetworking rule, nor the pods' claims refer to that vSwitch.
    Outdated,
    /// An ENI is missing from the ledger, and may belong to this cluster or to an earlier
    /// installation. See [`super::Audit::unowned`].
    Unowned,
    /// A vSwitch no longer exists in the cloud, or has an unexpected CIDR, zone or VPC.
    VSwitch,
    /// A security group of a pool, PodNetworking rule or claim no longer exists, or is in another
    /// VPC.
    SecurityGroup,
    /// A node's instance no longer exists, or has a different type or zone than the node was
    /// registered with.
    Instance,
    /// Something could not be checked, because a list that the comparison needs is forbidden or
    /// keeps failing.
    Unchecked,
}

impl Kind {
    /// Returns the name that users see, such as "orphan".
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

    /// Returns advice for the administrator on how to fix this kind of difference safely.
    pub fn repair(self) -> &'static str {
        match self {
            Self::Orphan => {
                "on a node, Berth adopts this ENI once the node's agent has reported. An unused one that this ledger created is deleted after ten \
                 minutes (berthd --orphan-after-s). After a take-over, Berth adopts a detached one if it has a claim's address, or if no \
                 claims were lost since it was made. Any other stays, and so does an unused one for a single pod, which Berth detaches. \
                 They may hold lost claims' addresses: create those claims again with `berthctl claim create --address`. Then, unless \
                 this is a drill and the original still runs, use `berthctl eni adopt ENI` or `berthctl eni delete ENI`"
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
                "if the address is withheld and was a static one, create its claim again with `berthctl claim create --address` (under \
                 dual stack, name an IPv4 and an IPv6 address of this ENI). Then free \
                 the ENI's other addresses for pods with `berthctl eni adopt ENI`, or unassign them in the cloud console. Until then, no \
                 pod gets them, they take room on the ENI, and withheld ones keep it from being deleted"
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
            Self::Unchecked => {
                "if the action is forbidden, allow it in the RAM policy of Berth's credentials. Otherwise, run `berthctl cloud \
                 preflight`, and inspect any resource that the error names. Berth repeats the call by itself"
            }
            Self::Lost => {
                "unassign the address from its new owner in the cloud console so that Berth can take it back, or delete the claim \
                 so that its pod gets another address. If that owner is listed as an orphan, `berthctl eni adopt ENI` is enough"
            }
        }
    }
}
