//! Removes the names of pods and claims in other namespaces from a custom resource's status
//! message. The servers' messages to the operator contain details meant for administrators. But
//! every user of a namespace can read the status of its objects.

/// Replaces HOLDER in the message "address A is held by HOLDER (state: S)" if it is a pod or claim
/// outside `namespace`.
pub fn hide_holder(message: &str, cluster: &str, namespace: &str) -> String {
    let parts = message
        .split_once(" is held by ")
        .and_then(|(before, rest)| Some((before, rest.split_once(" (state: ")?)));
    let Some((before, (holder, after))) = parts else {
        return message.to_owned();
    };
    let is_own = holder.starts_with(&format!("{namespace}/"))
        || holder.starts_with(&format!("claim {cluster}/{namespace}/"));
    if namespace.is_empty() || is_own || !holder.contains('/') {
        return message.to_owned();
    }
    format!(
        "{before} is held by a pod or claim outside this namespace; `berthctl whohas` names it (state: {after}"
    )
}

#[cfg(test)]
mod tests {
    use super::hide_holder;

    /// Promise: a condition names no other namespace's pod or claim. The namespace's own are named (the control).
    #[test]
    fn only_the_own_namespace_is_named() {
        for holder in ["bank/db on node worker-1", "claim main/bank/db"] {
            let said = format!("address 10.0.0.7 is held by {holder} (state: bound)");
            assert!(!hide_holder(&said, "main", "lab").contains("bank"));
            assert_eq!(hide_holder(&said, "main", "bank"), said);
        }
    }
}
