//! Parses and evaluates the setting named `beside`. When Berth runs alongside another pod network,
//! this setting selects the pods that Berth serves. This module does no I/O.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::Value;

use crate::annotations::{NETWORKS, OWN};

const EVERY_NAMESPACE: &str = "*";
/// The maximum length of a namespace name in Kubernetes.
const NAMESPACE_BYTES_MAX: usize = 63;
/// The annotations with which a pod requests an address from Berth. Each name is given without the
/// `berth.io/` prefix and without separators, so `berth.io/static-address` appears as
/// "staticaddress". Berth's other annotations only modify such a request.
const REQUESTS: [&str; 4] = ["address", "staticaddress", "claim", "vswitch"];

/// Selects which new pods Berth serves when it runs alongside another pod network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Serve {
    /// The other network serves every pod.
    None,
    /// Berth serves the pods that are selected by namespace or that opt in with an annotation.
    #[default]
    Chosen,
    /// Berth serves every pod.
    All,
}

/// The `beside` setting from the Helm chart and the CNI conflist. It configures how Berth runs
/// alongside another pod network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beside {
    /// The other pod network's CIDRs. They are not validated here, because this crate has no
    /// address parser.
    pub cidrs: Vec<String>,
    /// The pods that Berth serves.
    pub serve: Serve,
    /// The namespaces in which Berth serves every pod, if `serve` is `Chosen`.
    pub namespaces: Vec<String>,
    /// The namespaces in which pods can opt in to Berth with an annotation. "*" matches every
    /// namespace.
    pub opt_in_namespaces: Vec<String>,
    /// The directory that contains the other network's conflist. Defaults to
    /// [`crate::conf_dir::CONF_DIR`].
    pub conf_dir: Option<String>,
}

// === impl Serve ===

impl Serve {
    /// Returns the value as it is written in the `beside.serve` setting.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Chosen => "chosen",
            Self::All => "all",
        }
    }
}

impl FromStr for Serve {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_lowercase().as_str() {
            "none" => Ok(Self::None),
            "chosen" | "" => Ok(Self::Chosen),
            "all" => Ok(Self::All),
            _ => Err(format!(
                "beside.serve is {text:?}; set it to none, chosen or all"
            )),
        }
    }
}

// === impl Beside ===

impl Beside {
    /// Parses the setting from a JSON object. An error message starts with the invalid key, such as
    /// "beside.serve".
    pub fn parse(setting: &Value) -> Result<Self, String> {
        let object = setting.as_object().ok_or_else(|| {
            format!("beside is {setting}; make it an object, such as {{\"serve\": \"none\"}}")
        })?;
        let mut beside = Self::default();
        for (key, value) in object.iter().filter(|(_, value)| !value.is_null()) {
            match key.as_str() {
                "cidrs" => beside.cidrs = words(key, value)?,
                "serve" => beside.serve = parse_string(key, value)?.parse()?,
                "namespaces" => beside.namespaces = parse_namespaces(key, value)?,
                "optInNamespaces" => beside.opt_in_namespaces = parse_namespaces(key, value)?,
                "confDir" => beside.conf_dir = Some(parse_string(key, value)?.to_owned()),
                _ => {
                    return Err(format!(
                        "beside.{key} is an unknown key; use cidrs, serve, namespaces, optInNamespaces or confDir"
                    ));
                }
            }
        }
        Ok(beside)
    }

    /// Returns true if Berth should serve a new pod with this namespace and these annotations.
    pub fn chooses(&self, namespace: &str, annotations: &BTreeMap<String, String>) -> bool {
        match self.serve {
            Serve::None => false,
            Serve::All => true,
            Serve::Chosen if self.depends_on_annotations(namespace) => opts_in(annotations),
            Serve::Chosen => includes_namespace(&self.namespaces, namespace),
        }
    }

    /// Returns true if, in this namespace, a pod's annotations decide whether Berth serves the pod.
    pub fn depends_on_annotations(&self, namespace: &str) -> bool {
        self.serve == Serve::Chosen
            && includes_namespace(&self.opt_in_namespaces, namespace)
            && !includes_namespace(&self.namespaces, namespace)
    }
}

/// Returns true if the annotations ask Berth for the address of the pod's primary interface. A
/// request for a secondary network does not count, because it must not move `eth0` to Berth's
/// network.
pub fn opts_in(annotations: &BTreeMap<String, String>) -> bool {
    let mut own = annotations.keys().filter_map(|key| key.strip_prefix(OWN));
    let is_request =
        |name: &str| REQUESTS.contains(&&*name.to_lowercase().replace(['-', '_', '.'], ""));
    own.any(|key| match key.split_once('.') {
        Some((name, link)) if is_request(name) => {
            link == "eth0" || !annotations.contains_key(NETWORKS)
        }
        _ => is_request(key),
    })
}

fn includes_namespace(namespaces: &[String], namespace: &str) -> bool {
    let mut listed = namespaces.iter();
    listed.any(|name| name == namespace || name == EVERY_NAMESPACE)
}

fn parse_string<'a>(key: &str, value: &'a Value) -> Result<&'a str, String> {
    let text = value.as_str().map(str::trim);
    text.ok_or_else(|| format!("beside.{key} has {value}; write a string there"))
}

/// Parses a list of strings, and converts the entries to lowercase. Also accepts a single string
/// whose entries are separated by commas or spaces.
fn words(key: &str, value: &Value) -> Result<Vec<String>, String> {
    let single = std::slice::from_ref(value);
    let mut words = Vec::new();
    for item in value.as_array().map_or(single, Vec::as_slice) {
        let spaced = parse_string(key, item)?.replace(',', " ");
        words.extend(spaced.split_whitespace().map(str::to_lowercase));
    }
    Ok(words)
}

fn parse_namespaces(key: &str, value: &Value) -> Result<Vec<String>, String> {
    let names = words(key, value)?;
    for name in names.iter().filter(|name| *name != EVERY_NAMESPACE) {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !is_plain || name.len() > NAMESPACE_BYTES_MAX || name.trim_matches('-') != name {
            return Err(format!(
                "beside.{key} has {name:?}, which is no namespace's name; list whole names, or \"*\" for every namespace"
            ));
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Beside, NETWORKS};

    /// Promise: a pod is chosen by its namespace, or by a request for its own address in a namespace that may opt in.
    #[test]
    fn namespaces_and_annotations_choose() {
        let cases: [(&str, &str, &[&str], bool); 11] = [
            (" Chosen", "db", &[], true),
            ("chosen", "shop", &[], false),
            ("chosen", "shop", &["berth.io/staticAddress"], true),
            ("chosen", "shop", &["berth.io/claim.pods"], true),
            ("chosen", "shop", &["berth.io/claim.eth0", NETWORKS], true),
            ("chosen", "shop", &["berth.io/claim.net1", NETWORKS], false),
            ("chosen", "shop", &["berth.io/socket-services"], false),
            ("chosen", "other", &["berth.io/address"], false),
            ("none", "db", &[], false),
            ("none", "shop", &["berth.io/address"], false),
            ("ALL", "other", &[], true),
        ];
        for (serve, namespace, keys, expected) in cases {
            let setting =
                json!({"serve": serve, "namespaces": "web, DB", "optInNamespaces": ["shop", "db"]});
            let beside = Beside::parse(&setting).expect("it is valid");
            let annotations = keys.iter().map(|key| ((*key).into(), "x".into()));
            let is_chosen = beside.chooses(namespace, &annotations.collect());
            assert_eq!(is_chosen, expected, "{serve} {namespace} {keys:?}");
        }
    }

    /// Promise: a setting that would do nothing is refused, by its key.
    #[test]
    fn mistakes_are_named() {
        for (key, value) in [
            ("serve", json!("some")),
            ("namespace", json!(["db"])),
            ("namespaces", json!(["team-*"])),
            ("optInNamespaces", json!(true)),
        ] {
            let refusal = Beside::parse(&json!({key: value})).expect_err("it is invalid");
            assert!(refusal.starts_with(&format!("beside.{key} ")), "{refusal}");
        }
    }
}
