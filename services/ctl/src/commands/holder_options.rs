//! The filter options that `berthctl holdings` and `berthctl history` share, which select addresses
//! and the pods or claims that hold them.

use berth_proto::v1;
use clap::Args;

use crate::commands::holdings::pages::plain_address;
use crate::commands::whohas::name::is_name;
use berthctl_common::error::Error;

#[derive(Clone, Debug, Args)]
pub struct Holders {
    /// An address or a pod; short for --ip or --pod
    #[arg(value_name = "ADDRESS_OR_POD", value_parser = not_empty)]
    subject: Option<String>,
    /// Only this address, CIDR or range; several may be separated by commas
    #[arg(long, visible_aliases = ["address", "cidr"], value_name = "ADDRESSES", value_parser = not_empty)]
    ip: Option<String>,
    /// Only this namespace's pods and claims
    #[arg(short, long, value_name = "NAME", value_parser = not_empty)]
    namespace: Option<String>,
    /// Only these pods, as NAME or NAMESPACE/NAME
    #[arg(long, alias = "name", value_name = "PATTERN", value_parser = not_empty)]
    pod: Option<String>,
    /// Only this workload's pods, as NAME or NAMESPACE/NAME. A pod without a recorded owner is
    /// recognised by its name
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    workload: Option<String>,
    /// Only this node
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    node: Option<String>,
    /// Only this claim and its pods, as [CLUSTER/]NAMESPACE/POD
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    claim: Option<String>,
    /// Only this vSwitch
    #[arg(long, alias = "subnet", value_name = "NAME", value_parser = not_empty)]
    vswitch: Option<String>,
    /// Only this Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    cluster: Option<String>,
}

impl Holders {
    pub fn into_filter(mut self) -> Result<v1::HolderFilter, Error> {
        place_subject(self.subject, &mut self.pod, &mut self.ip)?;
        Ok(v1::HolderFilter {
            address: self.ip.map(plain_address).unwrap_or_default(),
            cluster: self.cluster.unwrap_or_default(),
            namespace: self.namespace.unwrap_or_default(),
            pod: self.pod.unwrap_or_default(),
            workload: self.workload.unwrap_or_default(),
            node: self.node.unwrap_or_default(),
            claim: self.claim.unwrap_or_default(),
            vswitch: self.vswitch.unwrap_or_default(),
        })
    }
}

/// Builds a `ListHoldings` request with the conditions in `filter`.
pub fn holdings_request(filter: v1::HolderFilter) -> v1::ListHoldingsRequest {
    v1::ListHoldingsRequest {
        address: filter.address,
        cluster: filter.cluster,
        namespace: filter.namespace,
        pod: filter.pod,
        workload: filter.workload,
        node: filter.node,
        claim: filter.claim,
        vswitch: filter.vswitch,
        ..Default::default()
    }
}

/// Stores the positional ADDRESS_OR_POD argument as the value of `--pod` or `--ip`, depending on
/// its form. Fails if that option was also given.
pub fn place_subject(
    subject: Option<String>,
    pod: &mut Option<String>,
    ip: &mut Option<String>,
) -> Result<(), Error> {
    let Some(subject) = subject else {
        return Ok(());
    };
    let option = if is_name(&subject) { pod } else { ip };
    match option.replace(subject.clone()) {
        Some(other) => Err(Error::with_remedy(
            format!("both {subject} and {other} were given"),
            "omit one of them",
        )),
        None => Ok(()),
    }
}

/// Rejects an empty option value, so that an unset variable in a script cannot silently disable a
/// filter.
pub fn not_empty(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("the value is empty; give a name, or omit the option"),
        name => Ok(name.to_owned()),
    }
}
