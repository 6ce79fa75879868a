//! The network configuration on stdin: what CNI says of it, and what stands in our own `ipam` object.
//!
//! Unknown keys are tolerated, as the conventions ask: other plugins and newer runtimes put theirs here. Inside `ipam`
//! no key is ignored, because that would hide a mistake: see [`definition`].

mod above;
mod definition;
mod ipam;
mod link;
mod patient;
mod routes;
mod section;
mod spelling;
mod version;

pub use above::Above;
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

/// A configuration with the result of a long chain of plugins has some kilobytes.
const INPUT_BYTES_MAX: u64 = 1024 * 1024;
/// What Berth keeps of a network's name.
const NETWORK_BYTES_MAX: usize = 63;
/// What somebody hears who tries the program with the file of the runtime's folder.
const WHOLE_LIST: &str = "the input has the key plugins, so it is a whole conflist; pass only one plugin's entry, with the list's \
    cniVersion and name added, as a container runtime does";
/// This program's name in a configuration.
pub const PLUGIN_TYPE: &str = "berth-cni";

/// Where the node's agent is if nobody says otherwise.
pub const AGENT_SOCKET: &str = "/run/berth/agent.sock";

/// One call's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// `cniVersion`: the answer has it too.
    pub version: SpecVersion,
    /// `name`: part of the attachment's key.
    pub network: String,
    /// Our own object.
    pub ipam: Ipam,
    /// Only of the main plugin.
    pub link: Option<LinkOptions>,
    /// Who asks for the address; none = it is not known here.
    pub above: Option<Above>,
    /// `runtimeConfig.ips`, else `args.cni.ips`; none if neither is there.
    pub requested: Option<Requested>,
    /// `runtimeConfig["io.kubernetes.cri.pod-annotations"]`, those of Berth; none = the runtime does not say.
    pub annotations: Option<PodAnnotations>,
    /// `prevResult`, as it came.
    pub previous_result: Option<Value>,
    /// `cni.dev/valid-attachments`, else `cni.dev/attachments`, as it came.
    pub valid_attachments: Option<Value>,
    /// The network's name is longer than what Berth takes, so no ADD can have named it: why, if so.
    pub beyond_limits: Option<String>,
}

/// Addresses asked for, and the key that asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requested {
    /// "runtimeConfig.ips"
    pub key: &'static str,
    /// "10.0.3.7" or "10.0.3.7/24", not yet looked at.
    pub texts: Vec<String>,
}

/// All of the input, at most 1 MiB.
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

/// The JSON object of the input.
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
    match value.is_object() {
        true => Ok(value),
        false => Err(Error::new(
            Code::Decode,
            "the configuration on stdin is JSON, but not an object; pass the network's CNI configuration there, as one JSON object",
        )),
    }
}

/// The `cniVersion` that an answer echoes, whatever else is wrong with the input.
pub fn version_to_echo(input: &Value) -> &str {
    let stated = input.get("cniVersion").and_then(Value::as_str);
    stated.unwrap_or(NEWEST)
}

// === impl Config ===

impl Config {
    /// Refuses with the code and the name of the first key at fault. The version is looked at first.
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
                return Err(Error::config(WHOLE_LIST));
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
            above: Above::read(&top),
            requested: requested(&top)?,
            annotations: annotations(input),
            previous_result: top.value("prevResult").cloned(),
            valid_attachments: valid_attachments(input),
            beyond_limits,
        })
    }

    /// Whether this program is the address plugin, and no key even looks as if it named a server.
    pub fn is_minimal(input: &Value) -> bool {
        let names_server = |object: &Value| {
            let keys = ["endpoints", "socket"];
            keys.iter().any(|key| patient::find(object, key).is_some())
        };
        let ipam = &input["ipam"];
        ipam["type"] == PLUGIN_TYPE && !names_server(ipam) && !names_server(input)
    }

    /// Whether this program is called as the main plugin.
    pub fn is_main_plugin(input: &Value) -> bool {
        input.get("type").and_then(Value::as_str) == Some(PLUGIN_TYPE)
    }
}

/// Whether an agent has run since the node booted: its socket and its folder for DELs stay when it stops.
pub fn has_agent(socket: &str) -> bool {
    std::path::Path::new(socket).exists() || crate::spool::is_there(socket)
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

/// `runtimeConfig` is what a runtime delivers for a declared capability; `args` are hints.
fn requested(top: &Section<'_>) -> Result<Option<Requested>, Error> {
    let runtime = top.section("runtimeConfig")?;
    if let Some(runtime) = &runtime {
        // Beside another network, the conflist declares capabilities for that network's sake.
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

/// containerd and CRI-O give them to plugins that declare this capability.
pub const POD_ANNOTATIONS: &str = "io.kubernetes.cri.pod-annotations";

/// The annotations that Berth reads; none = the runtime does not say. A value that is no text was written by nobody.
pub fn annotations(input: &Value) -> Option<PodAnnotations> {
    let said = input["runtimeConfig"][POD_ANNOTATIONS].as_object()?;
    let own = said.iter().filter(|(key, _)| is_read(key));
    let text = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
    let own = own.filter_map(text).collect();
    Some(PodAnnotations { own })
}

/// Two names: libcni also gives the one that an earlier text of the specification had.
pub const VALID_ATTACHMENTS: [&str; 2] = ["cni.dev/valid-attachments", "cni.dev/attachments"];

/// The list of a GC. libcni writes an empty one as `null`.
pub fn valid_attachments(input: &Value) -> Option<Value> {
    let top = Section::new("", input).ok()?;
    let keys = VALID_ATTACHMENTS;
    let listed = keys.iter().find_map(|key| top.value(key)).cloned();
    let is_null = || top.keys().any(|key| keys.contains(&key));
    listed.or_else(|| is_null().then(|| Value::Array(Vec::new())))
}

#[cfg(test)]
mod tests;
