//! Builds and parses the names of the IPClaim objects that the operator generates.
//!
//! A claim reserves a static address. A user requests a claim by writing an IPClaim object. A
//! generated object requests nothing: it only makes an existing claim visible in Kubernetes.

/// Set by the operator as a label on the IPClaims that it generates.
pub const LABEL: &str = "berth.io/generated";
const PREFIX: &str = "generated.";
/// The maximum number of characters that a generated object's name takes from the claim's identity,
/// such as "key=vip".
const SLUG_CHARS_MAX: usize = 63;

/// Returns the name of the generated IPClaim object for a claim. For example, the claim "key=vip"
/// with ID 417 gives "generated.key-vip.417".
pub fn name(identity: &str, id: u64) -> String {
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    let slug: String = identity.chars().take(SLUG_CHARS_MAX).map(plain).collect();
    format!("{PREFIX}{}.{id}", slug.trim_matches('-'))
}

/// Extracts the claim ID from the name of a generated IPClaim object. Returns `None` if the name
/// does not have the form that is reserved for generated objects.
pub fn id(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.rsplit_once('.')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    /// Promise: every kind of claim gets a name that Kubernetes accepts, and that gives its id back. A user's name gives none (the control).
    #[test]
    fn names_are_valid_and_reserved() {
        for (identity, expected) in [
            ("db-0", "generated.db-0.7"),
            ("db.a@net1", "generated.db-a-net1.7"),
            ("key=VIP_", "generated.key-vip.7"),
            ("web#2", "generated.web-2.7"),
        ] {
            assert_eq!(super::name(identity, 7), expected);
            assert_eq!(super::id(expected), Some(7));
        }
        for name in ["db-0", "generated.db", "generated.7", "generated-db.7"] {
            assert_eq!(super::id(name), None, "{name}");
        }
    }
}
