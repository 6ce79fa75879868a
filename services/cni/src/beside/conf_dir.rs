//! Finds the other pod network's configuration in the runtime's CNI configuration folder.

use std::fs;
use std::path::{Path, PathBuf};

use berth_conventions::beside::Beside;
use berth_conventions::conf_dir::{CONF_DIR, configurations};
use berth_conventions::output::note;
use serde_json::Value;

use super::chain::Chain;
use super::plugin;
use crate::config::PLUGIN_TYPE;
use crate::error::{Code, Error};

/// Plugins that are never skipped, even if their binary is missing. They filter or route a pod's
/// packets, so it is better to fail the ADD than to start the pod without them.
const INDISPENSABLE: [&str; 5] = ["cilium-cni", "firewall", "sbr", "tuning", "vrf"];

/// Returns the network that the runtime would use if Berth were not installed.
pub fn other_network(beside: &Beside) -> Result<Chain, Error> {
    let folder = folder(Some(beside));
    let mut own: Option<Chain> = None;
    for file in configurations(folder) {
        // Fail on an invalid file instead of skipping it. The file may be half-written, and
        // skipping it would put the pod into the wrong network.
        let mut chain = read(&file).ok_or_else(|| {
            Error::config(format!(
                "{} is no valid CNI configuration; correct or remove it",
                file.display()
            ))
        })?;
        if chain.main_type() == PLUGIN_TYPE {
            own.get_or_insert(chain);
        } else if !chain.leads_to_berth() && chain.main_type() != "loopback" {
            // Drop the plugins that are also in Berth's conflist, so that they do not run twice.
            // For example, a service mesh adds its plugin to both conflists, and the runtime
            // already runs it as part of Berth's.
            let chained = own.map(|own| own.plugins).unwrap_or_default();
            chain
                .plugins
                .retain(|plugin| chained.iter().all(|other| other["type"] != plugin["type"]));
            drop_uninstalled(&mut chain, &file);
            return Ok(chain);
        }
    }
    let message = format!(
        "pods that are not chosen for Berth need another network, but {} has no configuration of one; check that its pod runs on this \
         node, or set the Helm value network.beside.serve=all if it was uninstalled",
        folder.display()
    );
    Err(Error::new(Code::TryAgainLater, message))
}

/// Removes chained plugins whose binary no longer exists. This happens when a service mesh is
/// uninstalled. The mesh deletes its binary, but removes its entry only from the first conflist,
/// which is Berth's. A stale entry remains in the other network's conflist.
///
/// The main plugin and the `INDISPENSABLE` plugins are always kept. So are plugins with
/// capabilities, because pods may request those features.
fn drop_uninstalled(chain: &mut Chain, file: &Path) {
    let main = chain.main_type().to_owned();
    chain.plugins.retain(|config| {
        let name = plugin::type_of(config);
        let is_needed = name == main || config["capabilities"].is_object() || INDISPENSABLE.contains(&name);
        let should_keep = is_needed || plugin::find(config).is_ok();
        if !should_keep {
            note(&format!(
                "berth-cni: skipping the plugin {name}, because its program is gone; remove its entry from {}",
                file.display()
            ));
        }
        should_keep
    });
}

/// Returns the file that configures the non-Berth network with this name, or `None` if no such file
/// exists any more.
pub fn find_config_file(network: &str, beside: Option<&Beside>) -> Option<PathBuf> {
    let mut files = configurations(folder(beside)).into_iter();
    files.find(|file| {
        read(file).is_some_and(|chain| chain.name() == network && !chain.leads_to_berth())
    })
}

fn folder(beside: Option<&Beside>) -> &Path {
    let named = beside.and_then(|beside| beside.conf_dir.as_deref());
    Path::new(named.filter(|path| !path.is_empty()).unwrap_or(CONF_DIR))
}

/// Reads a network's configuration file. A conflist may have a subfolder next to it that is named
/// after the network. Like libcni, we append the `.conf` files in that subfolder to the list of
/// plugins.
fn read(file: &Path) -> Option<Chain> {
    let mut chain = Chain::parse(&fs::read(file).ok()?)?;
    if file.extension()? == "conflist" && !chain.is_set("loadOnlyInlinedPlugins") {
        let mut appended = configurations(&file.with_file_name(chain.name()));
        appended.retain(|file| file.extension() == Some("conf".as_ref()));
        for file in appended {
            let plugin = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
            chain.plugins.push(Value::Object(plugin));
        }
    }
    (!chain.plugins.is_empty()).then_some(chain)
}
