//! Formats the contents of the pinned eBPF maps for Services as readable text.

use std::collections::BTreeMap;
use std::path::Path;

use super::cluster_ips::ClusterIps;
use super::frontend::Frontend;
use super::layout::{Cookie, DIVERTED, Destination, Expiry, NO_FALLBACK, PLAIN_PODS};
use super::maps::Maps;
use super::table::{Entries, Header};
use super::{FOLDER, NatTable};
use crate::Error;
use crate::kernel::bpf;

/// Returns true if an agent has pinned the Service programs and maps in `bpf_dir`.
pub fn is_in_use(bpf_dir: &Path) -> bool {
    bpf_dir.join(FOLDER).exists()
}

/// Returns a report on the Services that this node translates, their backends, and the pods that
/// use the translation. If `lists_all` is false, the report only counts these instead of listing
/// them. This works without a running agent.
pub fn describe(bpf_dir: &Path, lists_all: bool) -> Result<String, Error> {
    let text = describe_maps(bpf_dir, lists_all)?;
    let Some(table) = NatTable::describe() else {
        return Ok(text);
    };
    Ok(table + &text.replace("left to kube-proxy", "left to the Service table"))
}

fn describe_maps(bpf_dir: &Path, lists_all: bool) -> Result<String, Error> {
    if !is_in_use(bpf_dir) {
        return Ok("Services: all are left to kube-proxy on this node.\n".into());
    }
    let maps = Maps::open(&bpf_dir.join(FOLDER))?;
    let limits = Limits::read(&bpf_dir.join(FOLDER))?;
    let is_served = |cookie: &Cookie| limits.iter().all(|limits| limits.callers.contains(cookie));
    let callers = maps
        .namespaces
        .entries()
        .filter(|(cookie, _)| is_served(cookie));
    let mut callers = Vec::from_iter(callers.map(|(_, name)| bpf::read_name(&name)));
    callers.sort();
    if callers.is_empty() {
        callers.push("no pod".into());
    } else if !lists_all && callers.len() > 1 {
        callers = vec![format!("{} callers", callers.len())];
    }
    let mut services = BTreeMap::<String, String>::new();
    for (frontend, entries) in maps.read_table().0 {
        let entries = entries.unpack();
        if let Some(header) = &entries.header {
            let left = limits.as_ref().and_then(|limits| limits.line(frontend));
            *services.entry(header.service.clone()).or_default() +=
                &left.unwrap_or_else(|| line(frontend, header, &entries));
        }
    }
    let mut text = if maps.namespaces.keys().next().is_none() {
        "Services: all are left to kube-proxy until the agent receives the list from the servers.\n"
            .into()
    } else if Expiry::load(&bpf_dir.join(FOLDER)).has_passed() {
        "Services: left to kube-proxy, because this list is outdated; `berthctl check` says why.\n"
            .into()
    } else {
        format!(
            "Services ({}), load-balanced by DataPath V2 for {}:\n",
            services.len(),
            callers.join(", ")
        )
    };
    if !lists_all {
        return Ok(text.replace(":\n", ".\n"));
    }
    for (name, lines) in services {
        text += &format!("  {name}\n{lines}");
    }
    Ok(text)
}

/// The restrictions on Service translation that apply on a node that also runs kube-proxy.
struct Limits {
    callers: Vec<Cookie>,
    cluster_ips: ClusterIps,
    diverted: Vec<Destination>,
}

impl Limits {
    /// Reads the restrictions from the pinned eBPF maps. Returns `None` without kube-proxy.
    fn read(folder: &Path) -> Result<Option<Self>, Error> {
        let plain = PLAIN_PODS.open(folder)?;
        let unrouted = NO_FALLBACK.open(folder)?;
        let limits = Self {
            callers: plain.keys().chain(unrouted.keys()).collect(),
            cluster_ips: ClusterIps::open(folder)?,
            diverted: DIVERTED.open(folder)?.keys().collect(),
        };
        Ok((Expiry::load(folder).has_kube_proxy != 0).then_some(limits))
    }

    /// Returns a report line that explains why `frontend` is not translated, or `None` if it is
    /// translated.
    fn line(&self, frontend: Frontend) -> Option<String> {
        if !self.cluster_ips.contains(frontend) {
            return Some(format!("    {frontend} is left to kube-proxy\n"));
        }
        let diverted = self
            .diverted
            .iter()
            .find(|destination| destination.contains(frontend))?;
        Some(format!(
            "    {frontend} is left to the node, which has an address or a rule for {diverted}\n"
        ))
    }
}

fn line(frontend: Frontend, header: &Header, entries: &Entries) -> String {
    let mut backends = Vec::from_iter(
        entries
            .slots
            .iter()
            .take(header.backends as usize)
            .flatten(),
    );
    backends.sort();
    let backends = Vec::from_iter(backends.iter().map(ToString::to_string)).join(", ");
    match (header.backends, header.affinity_seconds) {
        (0, _) => format!("    {frontend} is refused: no endpoint is usable from this node\n"),
        (_, 0) => format!("    {frontend} -> {backends}\n"),
        (_, seconds) => format!("    {frontend} -> {backends} (affinity {seconds} s)\n"),
    }
}
