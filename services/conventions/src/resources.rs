//! The extended resources by which Kubernetes' scheduler knows what a node can serve.

/// The extended resource that counts a node's places for pods on shared or exclusive ENIs.
pub const POD: &str = "berth.io/pod";
/// The extended resource that counts a node's trunk members.
pub const MEMBER_ENI: &str = "berth.io/member-eni";
/// The extended resource that counts the ordinary pods for which a node has an address and room on an ENI.
pub const NEW_ADDRESS: &str = "berth.io/new-address";
/// Before a vSwitch's name: like [`NEW_ADDRESS`], but for pods of that vSwitch. With an ending such as `.static` it counts pods with static addresses.
pub const OF_VSWITCH: &str = "vswitch.berth.io/";
/// Before a PodNetworking's name: like [`NEW_ADDRESS`], but for its pods.
pub const OF_POD_NETWORKING: &str = "podnetworking.berth.io/";

/// Whether it counts the pods that need one kind of address.
pub fn is_address(name: &str) -> bool {
    name == NEW_ADDRESS || name.starts_with(OF_VSWITCH) || name.starts_with(OF_POD_NETWORKING)
}

/// Whether it is one of Berth's.
pub fn is_own(name: &str) -> bool {
    name == POD || name == MEMBER_ENI || is_address(name)
}

/// Whether Kubernetes takes it as a label's value, and after the slash in a resource's name.
pub fn is_label_value(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    text.len() <= 63
        && text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text
            .chars()
            .all(|letter| is_plain(letter) || "-_.".contains(letter))
}
