//! A built-in implementation of the `loopback` CNI plugin, which containerd runs for every pod. If
//! a node lacks that plugin, this binary is installed under its name.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketType};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};

use crate::config::SpecVersion;
use crate::environment::{Environment, Verb};
use crate::error::{Code, Error};

const LINK: &str = "lo";

/// Returns true if the configuration is for the `loopback` plugin.
pub fn is_requested(input: &Value) -> bool {
    input["type"] == "loopback"
}

/// Handles any CNI command except VERSION. ADD and CHECK move this process into the pod's network
/// namespace for the rest of its life.
pub fn run(environment: &Environment, input: &Value) -> Result<Option<Value>, Error> {
    let version = SpecVersion::read(input)?;
    // Only ADD and CHECK have work to do, because the loopback interface disappears with its
    // namespace.
    if !matches!(environment.verb, Verb::Add | Verb::Check) {
        return Ok(None);
    }
    let sandbox = &environment.sandbox;
    enter(sandbox).map_err(|error| {
        let message = format!("cannot enter CNI_NETNS {sandbox}: {error}; it must be a pod's network namespace, and the plugin must run as root");
        Error::new(Code::BadEnvironment, message)
    })?;
    let broken = |what: &dyn std::fmt::Display| {
        let message =
            format!("the pod's loopback interface {LINK} is not up: {what}; re-create the pod");
        Error::new(Code::LinkBroken, message)
    };
    if environment.verb == Verb::Add {
        set_up().map_err(|error| broken(&error))?;
    }
    let all = getifaddrs().map_err(|error| broken(&error))?;
    let is_up = |found: &InterfaceAddress| {
        found.interface_name == LINK && found.flags.contains(InterfaceFlags::IFF_UP)
    };
    let found: Vec<InterfaceAddress> = all.filter(is_up).collect();
    if found.is_empty() {
        return Err(broken(
            &"the interface was brought down after the pod was created",
        ));
    }
    let previous = input.get("prevResult").cloned();
    let result = previous.unwrap_or_else(|| result(version, sandbox, &found));
    Ok((environment.verb == Verb::Add).then_some(result))
}

fn enter(sandbox: &str) -> io::Result<()> {
    let namespace = File::open(sandbox)?;
    let kind = Some(LinkNameSpaceType::Network);
    Ok(move_into_link_name_space(namespace.as_fd(), kind)?)
}

/// Brings the loopback interface up. The rtnetlink message is built by hand, because a netlink
/// library would slow down every start of this program.
fn set_up() -> io::Result<()> {
    const RTM_SETLINK: u16 = 19;
    const NLM_F_REQUEST_AND_ACK: u16 = 1 | 4;
    const LOOPBACK_INDEX: u32 = 1;
    const IFF_UP: u32 = 1;
    let message = [
        // The struct nlmsghdr: length, type and flags, then a zero sequence number and port.
        &32_u32.to_ne_bytes()[..],
        &RTM_SETLINK.to_ne_bytes(),
        &NLM_F_REQUEST_AND_ACK.to_ne_bytes(),
        &[0; 8],
        // The struct ifinfomsg: a zero family and type, then the interface index, the new flags,
        // and the mask of flags to change.
        &[0; 4],
        &LOOPBACK_INDEX.to_ne_bytes(),
        &IFF_UP.to_ne_bytes(),
        &IFF_UP.to_ne_bytes(),
    ];
    let socket = net::socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    net::send(&socket, &message.concat(), SendFlags::empty())?;
    // The kernel's reply is a header, followed by 0 on success or by a negative errno.
    let mut answer = [0; 20];
    net::recv(&socket, &mut answer, RecvFlags::empty())?;
    let [.., a, b, c, d] = answer;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        errno => Err(io::Error::from_raw_os_error(-errno)),
    }
}

/// Builds the same result as the reference `loopback` plugin. `::1` is left out if IPv6 is
/// disabled.
fn result(version: SpecVersion, sandbox: &str, found: &[InterfaceAddress]) -> Value {
    let ip = |found: &InterfaceAddress| {
        let address = found.address?;
        let ipv4 = address.as_sockaddr_in().map(|_| ("4", "127.0.0.1/8"));
        let (family, address) = ipv4.or(address.as_sockaddr_in6().map(|_| ("6", "::1/128")))?;
        let mut ip = json!({"interface": 0, "address": address});
        if version < SpecVersion::V1_0_0 {
            ip["version"] = family.into();
        }
        Some(ip)
    };
    json!({
        "cniVersion": version.as_str(),
        "interfaces": [{"name": LINK, "mac": "00:00:00:00:00:00", "sandbox": sandbox}],
        "ips": found.iter().filter_map(ip).collect::<Value>(),
    })
}
