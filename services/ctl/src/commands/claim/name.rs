//! Parses claim names on the command line. The full form is CLUSTER/NAMESPACE/POD, and the cluster
//! may be omitted.

/// The Kubernetes cluster that is assumed if a name has no cluster part. It is also the default of
/// `claim create --cluster`.
pub const CLUSTER_DEFAULT: &str = "default";

/// Parses a claim name for clap, and adds the default cluster if there is none. The server
/// validates the characters in the name.
pub fn parse(text: &str) -> Result<String, String> {
    with_cluster(text).ok_or_else(|| no_claim(text))
}

/// Parses a claim template's name for clap, and adds the default cluster if there is none.
pub fn parse_template(text: &str) -> Result<String, String> {
    with_cluster(text).ok_or_else(|| no_template(text))
}

fn with_cluster(text: &str) -> Option<String> {
    let parts: Vec<&str> = text.split('/').collect();
    if parts.iter().any(|part| part.is_empty()) {
        return None;
    }
    match parts.len() {
        2 => Some(format!("{CLUSTER_DEFAULT}/{text}")),
        3 => Some(text.to_owned()),
        _ => None,
    }
}

fn no_template(text: &str) -> String {
    format!(
        "{text:?} is not a valid claim template name; write NAMESPACE/NAME or CLUSTER/NAMESPACE/NAME, as `berthctl claim template list` \
         shows them"
    )
}

fn no_claim(text: &str) -> String {
    format!(
        "{text:?} is not a valid claim name; write NAMESPACE/POD or CLUSTER/NAMESPACE/POD (NAMESPACE/key=KEY for a key, NAMESPACE/egress=NAME for an egress claim), as `berthctl claim list` shows them"
    )
}

#[cfg(test)]
mod tests {
    use super::{parse, parse_template};

    /// Promise: a claim is found by the name it was made with and by the one that lists show; nothing else passes for one.
    #[test]
    fn both_names_of_a_claim_are_taken() {
        for text in ["shop/db-0", "default/shop/db-0"] {
            assert_eq!(parse(text).as_deref(), Ok("default/shop/db-0"));
        }
        for text in ["", "db-0", "shop/", "/shop/db-0", "a/b/c/d"] {
            assert!(
                parse(text).is_err_and(|said| said.contains("NAMESPACE/POD")),
                "{text}"
            );
        }
    }

    /// Promise: the error for a bad template name is about templates, not about claims or pods.
    #[test]
    fn a_bad_template_name_is_reported_as_such() {
        assert_eq!(
            parse_template("shop/web").as_deref(),
            Ok("default/shop/web")
        );
        assert!(parse_template("web").is_err_and(|said| said.contains("claim template name")));
    }
}
