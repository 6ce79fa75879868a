//! Combines the environment, `CNI_ARGS` and the configuration of a CNI call into one request.

use std::fs;
use std::net::IpAddr;
use std::time::Instant;

use berth_address::parse;
use berth_proto::v1::{AllocateRequest, AttachmentKey, LinkOptions, PodIdentity};

use crate::arguments::Arguments;
use crate::config::{Config, MainPluginInfo, Requested, Server};
use crate::environment::{Environment, Started, Verb};
use crate::error::{Code, Error};

/// The file with the kernel's boot ID, which changes at every boot.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// The validated input of one CNI call.
#[derive(Clone, Debug)]
pub struct Request {
    /// The CNI environment variables that the runtime set.
    pub environment: Environment,
    /// The network configuration from stdin.
    pub config: Config,
    /// The pod that the sandbox belongs to.
    pub pod: PodIdentity,
    /// The specific addresses that the caller requested, if any: at most one per IP family, IPv4
    /// first.
    pub addresses: Vec<IpAddr>,
    /// The time at which this process started, in ms since boot.
    pub invoked_at_ms: u64,
    /// The time at which this process started, on the monotonic clock. The deadline counts from it.
    pub started: Instant,
}

/// Returns the kernel's boot ID. The servers compare the `invoked_at_ms` of two calls to tell which
/// came later. That time counts from the node's boot, so they also need to know which boot it
/// refers to.
pub fn boot_id() -> Result<String, Error> {
    let read = fs::read_to_string(BOOT_ID_FILE);
    let text = read.map_err(|error| Error::new(Code::Io, format!("{BOOT_ID_FILE}: {error}")))?;
    Ok(text.trim().to_owned())
}

// === impl Request ===

impl Request {
    /// Builds the request by parsing `CNI_ARGS` and the requested addresses. A DEL skips both,
    /// because it does not need them.
    pub fn new(environment: Environment, config: Config, started: Started) -> Result<Self, Error> {
        if environment.verb == Verb::Del {
            return Ok(Self {
                environment,
                config,
                pod: PodIdentity::default(),
                addresses: Vec::new(),
                invoked_at_ms: started.boot_time_ms,
                started: started.at,
            });
        }
        let arguments = Arguments::parse(&environment.arguments)?;
        // As the CNI conventions require, the deprecated `IP=` is ignored if the configuration also
        // requests addresses.
        let deprecated = (!arguments.addresses.is_empty()).then_some(Requested {
            key: "IP in CNI_ARGS",
            texts: arguments.addresses,
        });
        let requested = config.requested.clone().or(deprecated);
        let addresses = requested.map_or(Ok(Vec::new()), |requested| addresses(&requested))?;
        Ok(Self {
            environment,
            config,
            pod: arguments.pod,
            addresses,
            invoked_at_ms: started.boot_time_ms,
            started: started.at,
        })
    }

    /// Returns the key that identifies this interface's allocation: cluster, network, container ID
    /// and interface name.
    pub fn attachment(&self) -> AttachmentKey {
        AttachmentKey {
            cluster: self.config.ipam.cluster.clone(),
            network: self.config.network.clone(),
            container_id: self.environment.container_id.clone(),
            interface: self.environment.interface.clone(),
        }
    }

    /// Returns an error if the container ID or the network's name is too long for Berth to store.
    pub fn beyond_limits(&self) -> Option<Error> {
        let of_environment = self.environment.beyond_limits.as_ref();
        let of_config = self.config.beyond_limits.as_ref();
        of_environment
            .map(|reason| Error::new(Code::BadEnvironment, reason))
            .or_else(|| of_config.map(Error::config))
    }

    /// Builds the gRPC request for an ADD.
    pub fn allocate(&self) -> Result<AllocateRequest, Error> {
        Ok(AllocateRequest {
            attachment: Some(self.attachment()),
            pod: Some(self.pod.clone()),
            node: self.config.ipam.node.clone(),
            boot_id: boot_id()?,
            machine_id: berth_conventions::machine::persistent_id(),
            invoked_at_ms: self.invoked_at_ms,
            vswitch: self.config.ipam.vswitch.clone(),
            requested_addresses: self.addresses.iter().map(IpAddr::to_string).collect(),
            annotations: self.config.annotations.clone(),
            main_plugin: self.config.above.as_ref().map(MainPluginInfo::to_wire),
            link: self.link().map(Box::new),
            definition: self.config.ipam.definition.wire.clone().map(Box::new),
            // The client fills in the deadline, and the agent adds its session.
            ..AllocateRequest::default()
        })
    }

    /// Returns the options with which the agent sets up the pod's interface.
    ///
    /// If berth-cni is only the IPAM plugin, the agent is asked to set up nothing but the pod's
    /// VLAN, if it has one. A pod has a VLAN if it uses its own cloud network interface (ENI)
    /// through the node's trunk ENI. The main plugin cannot create that VLAN, because an IPAM
    /// result has no field for a VLAN ID.
    fn link(&self) -> Option<LinkOptions> {
        let has_agent = matches!(self.config.ipam.server, Server::Socket(_));
        let vlan_only = has_agent.then(|| LinkOptions {
            vlan_only: true,
            ..LinkOptions::default()
        });
        self.config.link.clone().or(vlan_only)
    }
}

/// Parses the requested addresses, such as "10.0.3.7" or "10.0.3.7/24". A prefix length is ignored,
/// because the pod always gets the prefix length of its subnet.
fn addresses(requested: &Requested) -> Result<Vec<IpAddr>, Error> {
    let texts = requested.texts.iter().map(String::as_str);
    parse::addresses(texts).map_err(|error| Error::config(format!("{}: {error}", requested.key)))
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{addresses, boot_id};
    use crate::config::Requested;

    fn read(texts: &[&str]) -> Result<Vec<IpAddr>, String> {
        let texts = texts.iter().map(|text| (*text).to_owned()).collect();
        let requested = Requested {
            key: "runtimeConfig.ips",
            texts,
        };
        addresses(&requested).map_err(|error| error.message)
    }

    /// Promise: with or without prefix, IPv4 first, one per family, and never two of one.
    #[test]
    fn requested_addresses_are_one_per_family() {
        let both = read(&["fd00::7/64", "10.0.3.7/24"]).expect("both families");
        let both: Vec<String> = both.iter().map(IpAddr::to_string).collect();
        assert_eq!(both, ["10.0.3.7", "fd00::7"]);
        let two = read(&["10.0.3.7", "10.0.3.8"]).expect_err("two of one family");
        assert!(two.contains("10.0.3.7 and 10.0.3.8"), "{two}");
        assert!(
            read(&["10.0.3"])
                .expect_err("half")
                .contains("runtimeConfig.ips")
        );
    }

    /// Promise: the boot id is one line of text, as the kernel has it.
    #[test]
    fn the_boot_id_is_a_uuid() {
        assert_eq!(boot_id().expect("a kernel with /proc").len(), 36);
    }
}
