//! The names of the extended resources that Berth advertises on nodes, so that the Kubernetes
//! scheduler places pods only where they can get an address.

/// The extended resource that counts how many pods fit on a node's shared or exclusive ENIs.
pub const POD: &str = "berth.io/pod";
/// The extended resource that counts how many member ENIs fit on a node's trunk ENI.
pub const MEMBER_ENI: &str = "berth.io/member-eni";
/// The extended resource that counts how many pods without a static address a node can serve. Each
/// such pod needs both a free address and room on an ENI.
pub const NEW_ADDRESS: &str = "berth.io/new-address";
/// The prefix of the extended resources that work like [`NEW_ADDRESS`], but count only pods of one
/// vSwitch. The vSwitch's name follows the prefix. With a suffix such as `.static`, the resource
/// counts pods with static addresses.
pub const VSWITCH_PREFIX: &str = "vswitch.berth.io/";
/// The prefix of the extended resources that work like [`NEW_ADDRESS`], but count only pods
/// selected by one PodNetworking. The PodNetworking's name follows the prefix.
pub const POD_NETWORKING_PREFIX: &str = "podnetworking.berth.io/";

/// Returns true if `name` is one of the extended resources that count addresses available to pods.
pub fn is_address(name: &str) -> bool {
    name == NEW_ADDRESS
        || name.starts_with(VSWITCH_PREFIX)
        || name.starts_with(POD_NETWORKING_PREFIX)
}

/// Returns true if `name` is one of Berth's extended resources.
pub fn is_own(name: &str) -> bool {
    name == POD || name == MEMBER_ENI || is_address(name)
}

/// Returns true if Kubernetes accepts `text` both as a label value and as the part of a resource
/// name after the slash.
pub fn is_label_value(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    text.len() <= 63
        && text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text
            .chars()
            .all(|letter| is_plain(letter) || "-_.".contains(letter))
}
