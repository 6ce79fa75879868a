//! Loosens the reverse-path filter on the links of another plugin's network, and restores it.
//!
//! A packet takes the network of its destination, so it arrives by another link than its answer leaves by. A strict filter drops it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use tracing::info;

use crate::host::uplink::is_strict;
use crate::kernel::{Kernel, set, setting};
use crate::model::error::{During, Error};
use crate::{Host, Settings, Uplink};

const LOOSE: &str = "2";
/// A link with 0 is strict too if `all` has 1.
const STRICT_VALUES: [&str; 2] = ["0", "1"];

/// The filters that Berth has loosened in this boot. A file keeps their earlier values for the next agent, and for the clean-up.
#[derive(Debug)]
pub struct ReversePathFilters {
    file: PathBuf,
    boot_id: String,
    /// The earlier values, by their links' names.
    loosened: BTreeMap<String, &'static str>,
    is_saved: bool,
}

impl ReversePathFilters {
    /// Reads the file, and changes nothing. A reboot resets the filters, so other boots' lines do not count.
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

    /// Loosens the filters while the settings name another network, and restores them otherwise. Blocks.
    pub fn reconcile(&mut self, host: &Host, settings: &Settings) -> Result<(), Error> {
        let is_alone = !settings.beside_cidrs.iter().any(|it| it.addr().is_ipv4());
        if is_alone && self.loosened.is_empty() {
            return Ok(());
        }
        let uplink = Uplink::find(settings)?;
        if is_alone {
            // The overlay needs a loose uplink for its own sake.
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
        // A full disk must not keep the networks apart.
        let saved = self.save();
        for link in &links {
            write(&mut kernel, link, LOOSE)?;
        }
        saved
    }

    /// Gives all filters their earlier values, unless somebody has changed them since.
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
        let lines = self.loosened.iter();
        let lines = lines.map(|(link, value)| format!("{} {link} {value}\n", self.boot_id));
        let draft = self.file.with_extension("new");
        fs::write(&draft, String::from_iter(lines))
            .and_then(|()| fs::rename(&draft, &self.file))
            .during(format_args!("write {}", self.file.display()))?;
        self.is_saved = true;
        Ok(())
    }
}

/// The links that lead to other nodes' pods in these ranges. Local pods' links have no gateway, and keep their filter against spoofing.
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
    // WireGuard's routes have no gateway, and may be in another table.
    let links = host.links()?;
    let found = links
        .iter()
        .filter(|link| routed.contains(&link.index) || link.lacks_arp && has_address(link.index));
    Ok(found.map(|link| link.name.clone()).collect())
}

fn value_of(link: &str) -> Option<String> {
    setting(&format!("ipv4/conf/{link}/rp_filter"))
}

fn strict_value(text: &str) -> Option<&'static str> {
    STRICT_VALUES.into_iter().find(|value| *value == text)
}

fn write(kernel: &mut Kernel, link: &str, value: &'static str) -> Result<(), Error> {
    let item = set("ipv4/conf", link, "rp_filter", value);
    kernel.add(&item)?;
    info!("set {item}");
    Ok(())
}
