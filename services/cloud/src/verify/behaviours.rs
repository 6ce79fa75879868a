//! The list of Berth's assumptions about the cloud, each with its check. The checks are themselves
//! tested against simulated clouds, each of which violates one assumption.

use super::family::Family::{V4, V6};
use super::trial::{Checked, Trial};
use super::{addresses, classes, enis, trunks};
use futures::future::LocalBoxFuture;

#[derive(Debug)]
pub struct Behaviour {
    /// The check's name. It is stable, so that scripts can rely on it.
    pub name: &'static str,
    pub assumption: &'static str,
    /// The consequence for the user if the cloud does not behave as assumed.
    pub consequence: &'static str,
    pub(super) check: for<'a> fn(&'a Trial<'a>) -> LocalBoxFuture<'a, Checked>,
}

/// The assumptions that are not checked, because that would need more than one spare instance, or
/// would disturb the account.
pub const NOT_TRIED: &[&str] = &[
    "how packets are forwarded",
    "rate limits",
    "full vSwitches, security groups, trunks and accounts",
    "long lists",
    "very late calls",
    "moves between instances",
    "the release of an instance",
    "prefixes and EIPs in lists",
    "the rules of advanced security groups",
];

pub static BEHAVIOURS: &[Behaviour] = &[
    Behaviour {
        name: "unknown-ids",
        assumption: "lists leave unknown ids out, and changes refuse them with a known code",
        consequence: "Berth may not notice that an ENI, instance or security group was deleted",
        check: |trial| Box::pin(enis::unknown_ids(trial)),
    },
    Behaviour {
        name: "instance",
        assumption: "an instance shows its VPC and groups, and is found by its address",
        consequence: "nodes need a providerID, and pools their own security groups",
        check: |trial| Box::pin(enis::instance(trial)),
    },
    Behaviour {
        name: "free-count",
        assumption: "a vSwitch's count of free addresses follows within 10 s",
        consequence: "the free addresses that the cloud reports may be out of date",
        check: |trial| Box::pin(addresses::free_count(trial)),
    },
    Behaviour {
        name: "create",
        assumption: "a new ENI has the named addresses, ten of each family, and is listed within 10 s",
        consequence: "Berth cannot create ENIs reliably; do not use it on this account",
        check: |trial| Box::pin(enis::create(trial)),
    },
    Behaviour {
        name: "create-token",
        assumption: "a create that is repeated with its token returns the same ENI",
        consequence: "a lost answer can delay pods, or leave an extra ENI until the audit deletes it",
        check: |trial| Box::pin(enis::token(trial)),
    },
    Behaviour {
        name: "token-mismatch",
        assumption: "a token that is reused with other parameters is refused",
        consequence: "tokens protect less than assumed; Berth does not reuse them on purpose",
        check: |trial| Box::pin(enis::token_mismatch(trial)),
    },
    Behaviour {
        name: "tag-search",
        assumption: "a search finds the ENIs that have exactly the values of all named tags, within 10 s",
        consequence: "Berth may lose track of its ENIs; do not use it on this account",
        check: |trial| Box::pin(enis::search(trial)),
    },
    Behaviour {
        name: "retag",
        assumption: "a tag can be added, changed and removed, and other tags stay",
        consequence: "Berth cannot take over existing ENIs; do not run `berthctl import terway`",
        check: |trial| Box::pin(enis::retag(trial)),
    },
    Behaviour {
        name: "attach",
        assumption: "an attached ENI is InUse and names its instance within 2 minutes",
        consequence: "nodes get no ENIs; try another instance type",
        check: |trial| Box::pin(enis::attach(trial)),
    },
    Behaviour {
        name: "reattach",
        assumption: "an ENI keeps its MAC and addresses when it is detached and attached",
        consequence: "static addresses cannot move in exclusive pools or on trunks; use shared ENIs for them",
        check: |trial| Box::pin(enis::reattach(trial)),
    },
    Behaviour {
        name: "wrong-state",
        assumption: "a repeated attach or detach, and the delete of an attached ENI, are refused",
        consequence: "a late or repeated call may fail a job, or remove an ENI that is in use",
        check: |trial| Box::pin(enis::wrong_state(trial)),
    },
    Behaviour {
        name: "security-groups",
        assumption: "an attached ENI's security groups can be replaced",
        consequence: "a pool's new groups do not reach old ENIs; replace its nodes after such a change",
        check: |trial| Box::pin(enis::regroup(trial)),
    },
    Behaviour {
        name: "delete-on-release",
        assumption: "DeleteOnRelease is kept, and can be changed",
        consequence: "a static address's ENI may be deleted with its instance; drain nodes before you release them",
        check: |trial| Box::pin(enis::delete_on_release(trial)),
    },
    Behaviour {
        name: "eni-limit",
        assumption: "an instance takes exactly as many ENIs as its type says",
        consequence: "a node's capacity is wrong, or a full node is not recognised; lower the kubelet's maxPods",
        check: |trial| Box::pin(enis::limit(trial)),
    },
    Behaviour {
        name: "delete",
        assumption: "the addresses of an ENI are free once it is no longer listed",
        consequence: "Berth takes returned addresses for somebody else's, and avoids them for a while",
        check: |trial| Box::pin(enis::delete(trial)),
    },
    Behaviour {
        name: "trunk",
        assumption: "a member shows its trunk and VLAN, and keeps the trunk from being detached",
        consequence: "pods on member ENIs may not work; use the modes shared and exclusive",
        check: |trial| Box::pin(trunks::trunk(trial)),
    },
    Behaviour {
        name: "members-listed",
        assumption: "lists show members with and without Type=Member",
        consequence: "Berth still finds its own members by id, but misses orphaned ones, and others' addresses until a call is refused",
        check: |trial| Box::pin(trunks::members_listed(trial)),
    },
    Behaviour {
        name: "assign-ipv4",
        assumption: "an ENI gets exactly the named addresses, and shows them within 10 s",
        consequence: "pods get no addresses of this family, or get them late",
        check: |trial| Box::pin(addresses::named(trial, V4)),
    },
    Behaviour {
        name: "assign-token-ipv4",
        assumption: "an assign that is repeated with its token succeeds again",
        consequence: "after a lost answer, pods wait longer for their addresses",
        check: |trial| Box::pin(addresses::token(trial, V4)),
    },
    Behaviour {
        name: "taken-ipv4",
        assumption: "a call that names another ENI's address is refused as a whole",
        consequence: "Berth may take others' addresses, or leak its own; give it vSwitches of its own",
        check: |trial| Box::pin(addresses::taken(trial, V4)),
    },
    Behaviour {
        name: "unassign-ipv4",
        assumption: "an unassign that names another ENI's address is refused as a whole",
        consequence: "a late or repeated call may remove more than Berth expects; watch `berthctl check --cloud`",
        check: |trial| Box::pin(addresses::absent(trial, V4)),
    },
    Behaviour {
        name: "move-ipv4",
        assumption: "an unassigned address leaves the list within 10 s, and another ENI can take it at once",
        consequence: "static addresses on shared ENIs move slowly, or are reported as lost",
        check: |trial| Box::pin(addresses::moves(trial, V4)),
    },
    Behaviour {
        name: "reserved-ipv4",
        assumption: "exactly the first and the last three addresses of a vSwitch are reserved",
        consequence: "if an address was refused, exclude it with `berthctl vswitch set --add-exclude`",
        check: |trial| Box::pin(addresses::reserved(trial, V4)),
    },
    Behaviour {
        name: "address-limit-ipv4",
        assumption: "an ENI takes exactly as many addresses as the instance type says",
        consequence: "a node's capacity is wrong, or a full ENI is not recognised; lower the kubelet's maxPods",
        check: |trial| Box::pin(addresses::limit(trial, V4)),
    },
    Behaviour {
        name: "assign-ipv6",
        assumption: "an ENI gets exactly the named addresses, and shows them within 10 s",
        consequence: "pods get no addresses of this family, or get them late",
        check: |trial| Box::pin(addresses::named(trial, V6)),
    },
    Behaviour {
        name: "assign-token-ipv6",
        assumption: "an assign that is repeated with its token succeeds again",
        consequence: "after a lost answer, pods wait longer for their addresses",
        check: |trial| Box::pin(addresses::token(trial, V6)),
    },
    Behaviour {
        name: "taken-ipv6",
        assumption: "a call that names another ENI's address is refused as a whole",
        consequence: "Berth may take others' addresses, or leak its own; give it vSwitches of its own",
        check: |trial| Box::pin(addresses::taken(trial, V6)),
    },
    Behaviour {
        name: "unassign-ipv6",
        assumption: "an unassign that names another ENI's address is refused as a whole",
        consequence: "a late or repeated call may remove more than Berth expects; watch `berthctl check --cloud`",
        check: |trial| Box::pin(addresses::absent(trial, V6)),
    },
    Behaviour {
        name: "move-ipv6",
        assumption: "an unassigned address leaves the list within 10 s, and another ENI can take it at once",
        consequence: "static addresses on shared ENIs move slowly, or are reported as lost",
        check: |trial| Box::pin(addresses::moves(trial, V6)),
    },
    Behaviour {
        name: "reserved-ipv6",
        assumption: "exactly the first and the last nine addresses of a vSwitch are reserved",
        consequence: "if an address was refused, exclude it with `berthctl vswitch set --add-exclude`",
        check: |trial| Box::pin(addresses::reserved(trial, V6)),
    },
    Behaviour {
        name: "address-limit-ipv6",
        assumption: "an ENI takes exactly as many addresses as the instance type says",
        consequence: "a node's capacity is wrong, or a full ENI is not recognised; lower the kubelet's maxPods",
        check: |trial| Box::pin(addresses::limit(trial, V6)),
    },
    Behaviour {
        name: "detached-ipv4",
        assumption: "an ENI that was never attached takes ten addresses, and gives them up again",
        consequence: "the VPC may give a static address without a pod to others; watch `berthctl check`",
        check: |trial| Box::pin(addresses::detached(trial, V4)),
    },
    Behaviour {
        name: "detached-ipv6",
        assumption: "an ENI that was never attached takes ten addresses, and gives them up again",
        consequence: "the VPC may give a static address without a pod to others; watch `berthctl check`",
        check: |trial| Box::pin(addresses::detached(trial, V6)),
    },
    Behaviour {
        name: "fill-ipv4",
        assumption: "one call fills an ENI that has just been attached, with up to 50 addresses",
        consequence: "a node that gets more than ten pods at once is refused their addresses; start fewer at a time",
        check: |trial| Box::pin(addresses::fill(trial)),
    },
    Behaviour {
        name: "attach-all",
        assumption: "an instance accepts attaches for all its slots at once",
        consequence: "many pods on a new node wait longer for their addresses",
        check: |trial| Box::pin(enis::attach_all(trial)),
    },
    Behaviour {
        name: "own-vswitch",
        assumption: "an instance takes an ENI of another vSwitch of its zone",
        consequence: "pods start only in their instance's vSwitch; name no other in pools and PodNetworkings",
        check: |trial| Box::pin(classes::own_vswitch(trial)),
    },
    Behaviour {
        name: "own-groups",
        assumption: "an ENI keeps security groups that its instance lacks, when it is attached and detached",
        consequence: "pods may not get their own security groups; name none in PodNetworkings and claims",
        check: |trial| Box::pin(classes::own_groups(trial)),
    },
    Behaviour {
        name: "group-list",
        assumption: "a list of security groups shows their VPC, and leaves unknown ids out",
        consequence: "a PodNetworking's wrong group is found only when the cloud refuses its ENI",
        check: |trial| Box::pin(classes::group_list(trial)),
    },
    Behaviour {
        name: "group-types",
        assumption: "a list of security groups shows their type",
        consequence: "preflight cannot tell you that a group is an advanced one; look in the cloud console",
        check: |trial| Box::pin(classes::group_types(trial)),
    },
    Behaviour {
        name: "repeated-detach",
        assumption: "a detach can be repeated while the ENI is detaching",
        consequence: "only a restart of its instance frees an ENI that is stuck",
        check: |trial| Box::pin(enis::repeated_detach(trial)),
    },
    Behaviour {
        name: "reservations",
        assumption: "a vSwitch's reserved blocks can be listed",
        consequence: "Berth may ask for reserved addresses; exclude them with `berthctl vswitch set --add-exclude`",
        check: |trial| Box::pin(addresses::reservations(trial)),
    },
    Behaviour {
        name: "resource-group",
        assumption: "a new ENI is in the named resource group, and is listed by group and tags within 10 s",
        consequence: "Berth may lose track of its ENIs; use a key for the whole account",
        check: |trial| Box::pin(enis::resource_group(trial)),
    },
    Behaviour {
        name: "full-detach-ipv4",
        assumption: "a full ENI can be detached, keeps its addresses, and gives them up singly",
        consequence: "a removed node's static addresses may be stuck or lost; start their pods elsewhere before you remove it",
        check: |trial| Box::pin(addresses::full_detach(trial, V4)),
    },
    Behaviour {
        name: "full-detach-ipv6",
        assumption: "a full ENI can be detached, keeps its addresses, and gives them up singly",
        consequence: "a removed node's static addresses may be stuck or lost; start their pods elsewhere before you remove it",
        check: |trial| Box::pin(addresses::full_detach(trial, V6)),
    },
    Behaviour {
        name: "trunk-detach",
        assumption: "a trunk can be detached after its members, keeps its addresses, and gives them up singly",
        consequence: "static addresses on a removed node's trunk may be stuck or lost; use the modes shared and exclusive",
        check: |trial| Box::pin(trunks::detach(trial)),
    },
];
