//! Switches reverse-path filtering (`rp_filter`) to loose mode on the interfaces of another CNI
//! plugin's network, and restores it later.
//!
//! When Berth runs beside another plugin, each packet travels over the network of its destination.
//! So a request arrives on one interface and its reply leaves on another. Strict mode would drop
//! such packets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use berth_conventions::atomic_file;
use ipnet::IpNet;
use tracing::info;

use crate::host::uplink::is_strict;
use crate::kernel::{Kernel, link_sysctl, read_sysctl};
use crate::model::error::{During, Error};
use crate::{Host, Settings, Uplink};

const LOOSE: &str = "2";
/// The per-interface `rp_filter` values under which filtering can be strict. The value 0 is
/// included because the interface is still strict if the `all` setting is 1.
const STRICT_VALUES: [&str; 2] = ["0", "1"];

/// Tracks the interfaces on which Berth has loosened reverse-path filtering since the last boot.
/// The original values are saved in a file, so that they can still be restored after the agent
/// restarts or is uninstalled.
#[derive(Debug)]
pub struct ReversePathFilters {
    file: PathBuf,
    boot_id: String,
    /// Maps each interface's name to its original `rp_filter` value.
    loosened: BTreeMap<String, &'static str>,
    is_saved: bool,
}

impl ReversePathFilters {
    /// Loads the saved `rp_filter` values, without changing anything in the kernel. Entries from
    /// other boots are ignored, because a reboot resets the settings.
    pub fn open(state_dir: &Path, boot_id: &str) -> Self {
        let file = state_dir.join("rp-filters");
        let text = fs::read_to_string(&file).unwrap_or_default();
        let loosened = text.lines().filter_map(|line| {
            let (link, value) = line.strip_prefix(boot_id)?.trim().split_once(' ')?;
            Some((link.to_owned(), strict_value(value)?))
        });
        Self {
            loosened: loosened.collect(),
            boot_id: boot_id.to_owned(),
            file,
            is_saved: true,
        }
    }

    /// Loosens reverse-path filtering if Berth runs beside another CNI plugin that has IPv4 ranges
    /// (`--beside-cidrs`). Otherwise, restores the original values. This call blocks.
    pub fn reconcile(&mut self, host: &Host, settings: &Settings) -> Result<(), Error> {
        let is_alone = !settings
            .beside_cidrs
            .iter()
            .any(|cidr| cidr.addr().is_ipv4());
        if is_alone && self.loosened.is_empty() {
            return Ok(());
        }
        let uplink = Uplink::find(settings)?;
        if is_alone {
            // Do not restore the uplink in overlay mode, because the overlay itself needs loose
            // filtering there.
            return self.restore_except(settings.overlay.as_ref().map(|_| uplink.name()));
        }
        let mut kernel = Kernel::open()?;
        let mut links = links_to(&settings.beside_cidrs, host, &mut kernel)?;
        links.insert(uplink.name().to_owned());
        links.retain(|link| is_strict(link));
        for link in &links {
            if let Some(value) = value_of(link).as_deref().and_then(strict_value) {
                self.loosened.insert(link.clone(), value);
                self.is_saved = false;
            }
        }
        // Loosen the filters even if saving the original values fails. A full disk must not break
        // traffic between the two networks.
        let saved = self.save();
        for link in &links {
            write(&mut kernel, link, LOOSE)?;
        }
        saved
    }

    /// Restores the original `rp_filter` value of every interface, unless another program has
    /// changed the value since.
    pub fn restore(&mut self) -> Result<(), Error> {
        self.restore_except(None)
    }

    fn restore_except(&mut self, kept: Option<&str>) -> Result<(), Error> {
        let mut kernel = Kernel::open()?;
        for (link, value) in self.loosened.clone() {
            if Some(link.as_str()) == kept {
                continue;
            }
            if value_of(&link).as_deref() == Some(LOOSE) {
                write(&mut kernel, &link, value)?;
            }
            self.loosened.remove(&link);
            self.is_saved = false;
        }
        self.save()
    }

    fn save(&mut self) -> Result<(), Error> {
        if self.is_saved {
            return Ok(());
        }
        let lines = self
            .loosened
            .iter()
            .map(|(link, value)| format!("{} {link} {value}\n", self.boot_id));
        atomic_file::write(&self.file, 0o644, String::from_iter(lines))
            .during(format_args!("write {}", self.file.display()))?;
        self.is_saved = true;
        Ok(())
    }
}

/// Returns the interfaces that lead to pods in `cidrs` that run on other nodes.
///
/// The interfaces of local pods are left out, and are recognised by their routes having no gateway.
/// Those interfaces keep strict reverse-path filtering, which prevents spoofing.
fn links_to(cidrs: &[IpNet], host: &Host, kernel: &mut Kernel) -> Result<BTreeSet<String>, Error> {
    let is_inside = |to: IpNet| to.addr().is_ipv4() && cidrs.iter().any(|cidr| cidr.contains(&to));
    let routes = kernel.main_paths(|route| is_inside(route.to))?;
    let hops = routes.iter().flat_map(|route| &route.hops);
    let routed = BTreeSet::from_iter(hops.filter_map(|hop| hop.gateway.map(|_| hop.link)));
    let addresses = host.addresses()?;
    let has_address = |index| {
        let mut all = addresses.iter();
        all.any(|(link, own)| *link == index && is_inside(own.addr().into()))
    };
    // Also include interfaces without ARP that have an address in the ranges. This finds WireGuard,
    // whose routes have no gateway and may be in another table.
    let links = host.links()?;
    let found = links
        .iter()
        .filter(|link| routed.contains(&link.index) || link.lacks_arp && has_address(link.index));
    Ok(found.map(|link| link.name.clone()).collect())
}

fn value_of(link: &str) -> Option<String> {
    read_sysctl(&format!("ipv4/conf/{link}/rp_filter"))
}

fn strict_value(text: &str) -> Option<&'static str> {
    STRICT_VALUES.into_iter().find(|value| *value == text)
}

fn write(kernel: &mut Kernel, link: &str, value: &'static str) -> Result<(), Error> {
    let item = link_sysctl("ipv4/conf", link, "rp_filter", value);
    kernel.add(&item)?;
    info!("set {item}");
    Ok(())
}
