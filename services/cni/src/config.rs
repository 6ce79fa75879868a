//! Parses the network configuration on stdin: the standard CNI keys, and Berth's own `ipam` object.
//!
//! Unknown top-level keys are ignored, as the CNI conventions require, because other plugins and
//! newer runtimes add their own. Unknown keys inside `ipam` are reported, because ignoring them
//! would hide mistakes: see [`definition`].

mod above;
mod definition;
mod ipam;
mod link;
mod patient;
mod routes;
mod section;
mod spelling;
mod version;

pub use above::MainPluginInfo;
pub use definition::Definition;
pub use ipam::{Ipam, Server, Tls};
pub use routes::Route;
pub use version::{NEWEST, SUPPORTED, SpecVersion};

use std::io::{self, Read};

use berth_conventions::annotations::is_read;
use berth_conventions::input::text;
use berth_conventions::output::note;
use berth_proto::v1::{LinkOptions, PodAnnotations};
use serde_json::Value;

use crate::environment::is_plain_name;
use crate::error::{Code, Error};
use section::Section;

/// The maximum size of the configuration on stdin. Even with the result of a long plugin chain, a
/// real configuration has only a few kilobytes.
const INPUT_BYTES_MAX: u64 = 1024 * 1024;
/// The maximum length of a network name that Berth can store.
const NETWORK_BYTES_MAX: usize = 63;
/// The error message for a user who passes a whole conflist file to the plugin, instead of one
/// plugin's entry.
const WHOLE_CONFLIST_MESSAGE: &str = "the input has the key plugins, so it is a whole conflist; pass only one plugin's entry, with the list's \
    cniVersion and name added, as a container runtime does";
/// The value of `type` that selects this plugin in a CNI configuration.
pub const PLUGIN_TYPE: &str = "berth-cni";

/// The default path of the agent's socket.
pub const AGENT_SOCKET: &str = "/run/berth/agent.sock";

/// The parsed network configuration of one CNI call.
#[derive(Clone, Debug)]
pub struct Config {
    /// The CNI spec version from `cniVersion`. The result uses the same version.
    pub version: SpecVersion,
    /// The network's name, from `name`. It is part of the key that identifies an attachment.
    pub network: String,
    /// Berth's own settings, from the `ipam` object.
    pub ipam: Ipam,
    /// The options for creating the pod's interface. Set only if berth-cni is the main plugin.
    pub link: Option<LinkOptions>,
    /// Describes the main plugin that will use the allocated address, such as `bridge` or
    /// `macvlan`. `None` if berth-cni does not recognize that plugin.
    pub above: Option<MainPluginInfo>,
    /// The specific addresses that the caller requests in `runtimeConfig.ips`, or else in
    /// `args.cni.ips`. `None` if neither key is present.
    pub requested: Option<Requested>,
    /// The pod's annotations that are relevant to Berth, from
    /// `runtimeConfig["io.kubernetes.cri.pod-annotations"]`. `None` if the runtime does not pass
    /// annotations.
    pub annotations: Option<PodAnnotations>,
    /// The unparsed value of `prevResult`.
    pub previous_result: Option<Value>,
    /// The unparsed list of attachments that a GC must keep, from `cni.dev/valid-attachments` or
    /// else `cni.dev/attachments`.
    pub valid_attachments: Option<Value>,
    /// An error message, set if the network's name is longer than Berth allows. Every ADD fails
    /// with such a name, so the network cannot have any allocations.
    pub beyond_limits: Option<String>,
}

/// The specific addresses that a caller requests, and the configuration key that lists them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requested {
    /// The key's path for error messages, such as "runtimeConfig.ips".
    pub key: &'static str,
    /// The addresses as written, such as "10.0.3.7" or "10.0.3.7/24". They are not validated yet.
    pub texts: Vec<String>,
}

/// Reads the whole input. Fails if it is larger than 1 MiB.
pub fn read_input(input: impl Read) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let read: io::Result<usize> = input.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| {
        Error::new(
            Code::Io,
            format!("cannot read the configuration from stdin: {error}; check how the container runtime calls the plugin"),
        )
    })?;
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        let message = format!(
            "the configuration on stdin is larger than the limit of {INPUT_BYTES_MAX} bytes; shorten the network's CNI configuration"
        );
        return Err(Error::new(Code::Decode, message));
    }
    Ok(bytes)
}

/// Parses the input as JSON. Fails unless it is a JSON object.
pub fn decode(input: &[u8]) -> Result<Value, Error> {
    let refused = |error: &dyn std::fmt::Display| {
        let message = format!(
            "the configuration on stdin is not JSON: {error}; correct the network's CNI configuration"
        );
        Error::new(Code::Decode, message)
    };
    let text = text(input.to_vec()).map_err(|error| refused(&error))?;
    if text.trim().is_empty() {
        return Err(Error::new(
            Code::Decode,
            "the configuration on stdin is empty; pass the network's CNI configuration there, as a container runtime does",
        ));
    }
    let value: Value = serde_json::from_str(&text).map_err(|error| refused(&error))?;
    if value.is_object() {
        Ok(value)
    } else {
        Err(Error::new(
            Code::Decode,
            "the configuration on stdin is JSON, but not an object; pass the network's CNI configuration there, as one JSON object",
        ))
    }
}

/// Returns the `cniVersion` to put into the output, even if the rest of the input is invalid.
/// Defaults to the newest supported version.
pub fn version_to_echo(input: &Value) -> &str {
    let stated = input.get("cniVersion").and_then(Value::as_str);
    stated.unwrap_or(NEWEST)
}

// === impl Config ===

impl Config {
    /// Parses and validates the configuration, starting with the CNI version. The error names the
    /// first invalid key.
    pub fn read(input: &Value) -> Result<Self, Error> {
        let version = SpecVersion::read(input)?;
        let top = Section::new("", input)?;
        let network = network_name(&top)?;
        let is_main = top.text("type")?.as_deref() == Some(PLUGIN_TYPE);
        let nothing = serde_json::json!({});
        let Some(ipam) = top
            .section("ipam")?
            .or(is_main.then_some(Section::new("ipam", &nothing)?))
        else {
            if top.value("plugins").is_some() {
                return Err(Error::config(WHOLE_CONFLIST_MESSAGE));
            }
            let message = format!(
                "ipam is missing from the CNI configuration; an example is {}",
                ipam::EXAMPLE
            );
            return Err(Error::config(message));
        };
        let ipam = Ipam::read(&ipam, is_main)?;
        let bytes = network.len();
        let beyond_limits = (bytes > NETWORK_BYTES_MAX).then(|| {
            format!("the network name is too long: {bytes} bytes (at most {NETWORK_BYTES_MAX})")
        });
        Ok(Self {
            version,
            network,
            link: is_main.then(|| link::read(&top, &ipam)).transpose()?,
            ipam,
            above: MainPluginInfo::read(&top),
            requested: requested(&top)?,
            annotations: annotations(input),
            previous_result: top.value("prevResult").cloned(),
            valid_attachments: valid_attachments(input),
            beyond_limits,
        })
    }

    /// Returns true if berth-cni is the IPAM plugin, and the configuration names no server or
    /// socket. A misspelled or misplaced `endpoints` or `socket` key still counts as naming one.
    pub fn is_minimal(input: &Value) -> bool {
        let names_server = |object: &Value| {
            let keys = ["endpoints", "socket"];
            keys.iter().any(|key| patient::find(object, key).is_some())
        };
        let ipam = &input["ipam"];
        ipam["type"] == PLUGIN_TYPE && !names_server(ipam) && !names_server(input)
    }

    /// Returns true if berth-cni is called as the main plugin, rather than as another plugin's IPAM
    /// plugin.
    pub fn is_main_plugin(input: &Value) -> bool {
        input.get("type").and_then(Value::as_str) == Some(PLUGIN_TYPE)
    }
}

/// Returns true if an agent has run since the node booted. It checks for the agent's socket and for
/// the agent's folder of queued DELs, which both remain after the agent stops.
pub fn has_agent(socket: &str) -> bool {
    std::path::Path::new(socket).exists() || crate::spool::exists(socket)
}

fn network_name(top: &Section<'_>) -> Result<String, Error> {
    match top.text("name")? {
        None => Err(Error::config(
            "name is missing from the CNI configuration; set it to the network's name",
        )),
        Some(name) if is_plain_name(&name) => Ok(name),
        Some(name) => Err(Error::config(format!(
            "the network name {name:?} is invalid; it must start with a letter or digit, and contain only letters, digits, '_', '.' and '-'"
        ))),
    }
}

/// Reads the specific addresses that the caller requests. `runtimeConfig.ips` takes precedence over
/// `args.cni.ips`. In CNI, `runtimeConfig` holds requests that the plugin has declared it supports,
/// while `args` are only hints.
fn requested(top: &Section<'_>) -> Result<Option<Requested>, Error> {
    let runtime = top.section("runtimeConfig")?;
    if let Some(runtime) = &runtime {
        // When Berth shares the node with another pod network, Berth's conflist also declares that
        // network's capabilities. The runtime may then pass `mac` and `ipRanges`, which Berth does
        // not support. In that case we only warn about `mac`, and ignore `ipRanges`.
        let is_beside = top.value("beside").is_some();
        if is_beside && runtime.value("mac").is_some() {
            note(
                "berth-cni: Berth does not set the requested MAC address; if the pod needs it, leave the pod in the other network",
            );
        }
        if !is_beside && let Some(ranges) = runtime.value("ipRanges") {
            let message = format!(
                "runtimeConfig.ipRanges is not supported (got {ranges}); define the range as a vSwitch with `berthctl vswitch create`"
            );
            return Err(Error::new(Code::UnsupportedField, message));
        }
        if let Some(texts) = runtime.texts("ips")? {
            let key = "runtimeConfig.ips";
            return Ok(Some(Requested { key, texts }));
        }
    }
    let arguments = top.section("args")?;
    let cni = match &arguments {
        Some(arguments) => arguments.section("cni")?,
        None => None,
    };
    let texts = match &cni {
        Some(cni) => cni.texts("ips")?,
        None => None,
    };
    let key = "args.cni.ips";
    Ok(texts.map(|texts| Requested { key, texts }))
}

/// The capability through which containerd and CRI-O pass a pod's annotations to a plugin.
pub const POD_ANNOTATIONS: &str = "io.kubernetes.cri.pod-annotations";

/// Returns the pod's annotations that are relevant to Berth, or `None` if the runtime passed no
/// annotations. Values that are not strings are skipped, because no real annotation has such a
/// value.
pub fn annotations(input: &Value) -> Option<PodAnnotations> {
    let passed = input["runtimeConfig"][POD_ANNOTATIONS].as_object()?;
    let own = passed.iter().filter(|(key, _)| is_read(key));
    let text = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
    let own = own.filter_map(text).collect();
    Some(PodAnnotations { own })
}

/// The two keys under which a GC lists the attachments to keep. libcni also sends the second one,
/// which comes from an earlier text of the CNI specification.
pub const VALID_ATTACHMENTS: [&str; 2] = ["cni.dev/valid-attachments", "cni.dev/attachments"];

/// Returns the list of attachments that a GC must keep. `null` counts as an empty list, because
/// libcni encodes an empty list that way.
pub fn valid_attachments(input: &Value) -> Option<Value> {
    let top = Section::new("", input).ok()?;
    let keys = VALID_ATTACHMENTS;
    let listed = keys.iter().find_map(|key| top.value(key)).cloned();
    let is_null = || top.keys().any(|key| keys.contains(&key));
    listed.or_else(|| is_null().then(|| Value::Array(Vec::new())))
}

#[cfg(test)]
mod tests;
