//! Keeps old log filters working after modules have moved, by translating the module paths of
//! earlier releases.

/// Pairs of a module path in an earlier release and its current path. Only modules that write logs
/// are listed.
#[rustfmt::skip]
const MOVED: &[(&str, &str)] = &[
    ("berthd::backup", "berthd_replica::backup"),
    ("berthd::cloud", "berthd_allocator::cloud"),
    ("berthd::engine", "berthd_leader::engine"),
    ("berthd::engine::above", "berthd_leader::engine::components"),
    ("berthd::engine::ears", "berthd_leader::engine::observer"),
    ("berthd::gate", "berthd_leader::admission"),
    ("berthd::gate", "berthd_leader::reads"),
    ("berthd::gate::audit", "berthd_leader::auditor"),
    ("berthd::gate::identities", "berthd_leader::registration::certificates"),
    ("berthd::gate::joining", "berthd_leader::registration::joining"),
    ("berthd::gate::machines", "berthd_leader::registration"),
    ("berthd::gate::node_network", "berthd_leader::sessions::node_network"),
    ("berthd::gate::raise", "berthd_leader::upgrade"),
    ("berthd::gate::session", "berthd_leader::sessions"),
    ("berthd::grpc", "berthd_api::grpc"),
    ("berthd::grpc::admin", "berthd_api_admin"),
    ("berthd::history", "berthd_replica::history"),
    ("berthd::journal", "berthd_replica::journal"),
    ("berthd::network_policy", "berthd_watch::network_policy"),
    ("berthd::node", "berthd_allocator::eni_manager"),
    ("berthd::peer", "berthd_api::peer"),
    ("berthd::peer::door", "berthd_api::peer::local_replica"),
    ("berthd::peer::membership::asked", "berthd_api::peer::membership::admin"),
    ("berthd::refusals", "berthd_leader::refusals"),
    ("berthd::router", "berthd_allocator::router"),
    ("berthd::serve::begin", "berthd::serve::bootstrap"),
    ("berthd::serve::backups::rotation", "berthd_recovery::rotation"),
    ("berthd::sessions", "berthd_allocator::sessions"),
    ("berthd::spans", "berthd_replica::spans"),
    ("berthd::usage", "berthd_diagnostics::usage"),
    ("berthd::usage::lapse", "berthd_leader::reservation_expiry"),
    ("berthd::versions", "berthd_replica::versions"),
    ("berthd_api::grpc::admin", "berthd_api_admin"),
    ("berth_agent::announce", "berth_agent::features::announce"),
    ("berth_agent::cluster::health", "berth_agent::features::health"),
    ("berth_agent::cluster::health::probes", "berth_agent::features::peers::probes"),
    ("berth_agent::features::egress_ip", "berth_agent::features::egress_claim"),
    ("berth_agent::health", "berth_agent::features::health"),
    ("berth_agent::health::probes", "berth_agent::features::peers::probes"),
    ("berth_agent::kernel::fast_path", "berth_agent::features::fast_path"),
    ("berth_agent::kernel::foreign_rules", "berth_agent::features::fast_path"),
    ("berth_agent::kernel::links", "berth_agent::features::upkeep"),
    ("berth_agent::kernel::steering", "berth_agent::features::fast_path"),
    ("berth_agent::policy", "berth_agent::features::policy"),
    ("berth_agent::services", "berth_agent::features::services"),
    ("berth_agent::session::delivery", "berth_agent::delivery"),
    ("berth_agent::session::keepalive", "berth_agent::keepalive"),
    ("berth_agent::session::recovery", "berth_agent::keepalive::recovery"),
    ("berth_agent::upkeep", "berth_agent::features::upkeep"),
    ("berth_agent::upkeep::dhcp", "berth_agent::features::enis"),
    ("berth_datapath::fast_path", "berth_datapath::features::fast_path"),
    ("berth_datapath::firewall", "berth_datapath::features::firewall"),
    ("berth_datapath::host", "berth_datapath::kernel::sysctls"),
    ("berth_datapath::kernel::host", "berth_datapath::kernel::sysctls"),
    ("berth_datapath::own_source", "berth_datapath::features::own_source"),
    ("berth_datapath::services", "berth_datapath::features::services"),
    ("berth_datapath::speakers", "berth_datapath::features::speakers"),
    ("berth_operator::data_path::cleanup", "berth_operator::uninstall::cleanup"),
    ("berth_operator::data_path::leftovers", "berth_operator::uninstall::leftovers"),
    ("berth_operator::data_path::mounts", "berth_operator_node::data_path::mounts"),
    ("berth_operator::data_path::wait", "berth_operator::uninstall::wait"),
    ("berth_operator::node::install", "berth_operator_node::install"),
    ("berth_operator::node::installer", "berth_operator_node::installer"),
];

/// Extends a log filter: for each directive that uses an old module path, adds one with the current
/// path.
pub(super) fn translate(filter: &str) -> String {
    let mut released: Vec<(&str, &str)> = directives(filter)
        .map(str::trim)
        .map(|rest| rest.split_at(rest.find(['[', '=']).unwrap_or(rest.len())))
        .filter(|(module, _)| module.contains("::"))
        .collect();
    // Sort the more specific paths last, because the later of two directives for the same module
    // wins.
    released.sort_by_key(|(module, _)| module.len());
    let mut all = vec![filter.to_owned()];
    for (module, rest) in released {
        all.extend(MOVED.iter().filter_map(|(old, new)| {
            let below = module
                .strip_prefix(old)
                .or(old.starts_with(module).then_some(""))?;
            Some(format!("{new}{below}{rest}"))
        }));
    }
    all.join(",")
}

/// Splits a log filter into its directives. Commas inside brackets separate a span's fields, and do
/// not split it.
fn directives(filter: &str) -> impl Iterator<Item = &str> {
    let mut in_span = false;
    filter.split(move |letter| {
        in_span = letter == '[' || in_span && letter != ']';
        letter == ',' && !in_span
    })
}

#[cfg(test)]
mod tests {
    use super::MOVED;
    use std::path::Path;
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt;

    /// Whether the audit, the sessions and the ENI managers log at debug level.
    fn logged(filter: &str) -> [bool; 3] {
        let filter = crate::filter::read(Some(filter)).expect("a filter");
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            [
                enabled!(target: "berthd_leader::auditor", Level::DEBUG),
                enabled!(target: "berthd_leader::sessions", Level::DEBUG),
                enabled!(target: "berthd_allocator::eni_manager::state", Level::DEBUG),
            ]
        })
    }

    /// Promise: a filter with released module names selects the lines that it selected before, and no others.
    #[test]
    fn released_names_select_the_same_lines() {
        assert_eq!(logged("info"), [false; 3]);
        assert_eq!(logged("berthd=debug"), [true; 3]);
        assert_eq!(logged("info,berthd::gate=debug"), [true, true, false]);
        assert_eq!(logged("berthd::node::state"), [false, false, true]);
        assert_eq!(
            logged("berthd::gate::audit=off,berthd::gate=debug"),
            [false, true, false]
        );
        assert_eq!(logged("h2[a]=off,berthd::node=debug"), [false, false, true]);
    }

    /// Promise: the table names only modules that exist.
    #[test]
    fn every_new_name_is_a_module() {
        let services = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for (_, new) in MOVED {
            let (package, module) = new.split_once("::").unwrap_or((new, "lib"));
            let folder = package
                .replace("berthd", "server")
                .replace("berth_", "")
                .replace('_', "/");
            let file = format!("{folder}/src/{}.rs", module.replace("::", "/"));
            assert!(services.join(file).is_file(), "{new}");
        }
    }
}
