//! Displays the cluster's health on one screen, for `berthctl status`.

use berth_proto::v1;
use serde::Serialize;

use crate::output::Document;
use crate::output::table;

/// The maximum number of subnets in the text output. The JSON output lists all of them.
///
/// This limit and the next two keep the text within 24 lines. It takes a few more lines if Berth
/// runs alongside another pod network.
const SUBNETS_MAX: usize = 4;
/// The maximum number of warning lines in the text output. Each line covers all warnings with the
/// same reason.
const REASONS_MAX: usize = 7;
/// The maximum number of namespaces that the text output lists when it tells the user which pods to
/// restart.
const NAMESPACES_MAX: usize = 8;

/// The result of `berthctl status`.
#[derive(Debug, Serialize)]
pub struct Overview {
    /// True if the leader answered, at least one subnet exists, and there are no warnings.
    pub is_all_right: bool,
    /// The leader's name. If this is `None`, no leader answered and all other fields may be out of
    /// date.
    pub leader: Option<String>,
    /// The names of all servers in the cluster.
    pub servers: Vec<String>,
    /// The number of voting servers. With fewer than three, the cluster cannot survive a server's
    /// failure.
    pub voters: usize,
    /// The release version of the server that answered.
    pub version: String,
    /// The cluster version, which determines the format of the Raft log.
    pub cluster_version: u32,
    /// The number of registered nodes.
    pub nodes: usize,
    /// The number of pod interfaces that have addresses.
    pub allocations: u64,
    /// The usage and forecast of each subnet, with the fullest first.
    pub subnets: Vec<v1::Forecast>,
    /// The problems that need attention, with errors first.
    pub warnings: Vec<v1::Trouble>,
    /// The problems that an administrator has acknowledged for a limited time.
    pub acknowledged: Vec<v1::Trouble>,
    /// The status of each Kubernetes cluster in which Berth runs alongside another pod network.
    pub beside: Vec<v1::BesideStatus>,
    /// The Helm values that Berth chose automatically, because the user installed it without
    /// setting `subnets`. Each value is in the form that `helm --set` accepts.
    pub chosen_values: Vec<String>,
}

fn beside(status: &v1::BesideStatus) -> String {
    let counts = status.berth_pods.zip(status.other_pods);
    let pods =
        counts.map(|(berth, other)| format!("{berth} on Berth's network, {other} on the other"));
    let all = &status.namespaces_to_restart;
    let mut namespaces = all[..all.len().min(NAMESPACES_MAX)].join(", ");
    if all.len() > NAMESPACES_MAX {
        namespaces += " and more";
    }
    if !all.is_empty() {
        namespaces += "; `berthctl status -o yaml` lists the pods";
    }
    table::fields(&[
        (
            "beside",
            format!("{} in cluster {}", status.cidrs.join(", "), status.cluster),
        ),
        ("serve", status.serve.clone()),
        ("pods", pods.unwrap_or_default()),
        ("next step", status.next_step.clone()),
        ("in namespaces", namespaces),
    ])
}

fn chosen(values: &[String]) -> String {
    if values.is_empty() {
        return String::new();
    }
    let flags = Vec::from_iter(values.iter().map(|value| format!("  --set '{value}'")));
    let mut text = format!(
        "Berth chose these Helm values, and keeps them. To pin them, add to `helm upgrade`:\n{}",
        flags.join(" \\\n")
    );
    if values.iter().any(|value| value.starts_with("subnets[")) {
        text += "\nTo change only the subnet, set defaultSubnet.cidr or another key of defaultSubnet instead.";
    }
    text
}

impl Overview {
    fn headline(&self) -> String {
        match (&self.leader, self.warnings.len()) {
            (None, _) => "NOT all right: no leader answers, so no changes are possible and the data below may be out of date. Start a majority of \
             the servers; see `berthctl raft status`".into(),
            (_, 0) if self.subnets.is_empty() => {
                "NOT ready: there is no subnet. Set the Helm value `subnets`, or run `berthctl subnet create NAME --zone ZONE --cidr CIDR`".into()
            }
            (_, 0) => "All right: nothing needs attention.".into(),
            (_, 1) => "NOT all right: 1 thing needs attention.".into(),
            (_, count) => format!("NOT all right: {count} things need attention."),
        }
    }

    fn subnets(&self) -> String {
        let row = |forecast: &v1::Forecast| {
            let days = forecast.full_in_days.map(|days| format!("{days:.0} days"));
            let used = forecast.used.to_string();
            let percent = format!("{:.0} %", forecast.used_percent.floor());
            vec![
                forecast.vswitch.clone(),
                super::usage::covered_addresses(forecast),
                used,
                percent,
                days.unwrap_or_default(),
            ]
        };
        // The column is called NOT FREE because it includes the spare addresses that nodes hold for
        // future pods. USED would be confusing, because in `kubectl get vswitches` that column
        // counts only the addresses that pods have.
        let header = ["SUBNET", "CIDR", "NOT FREE", "FULL", "RUNS OUT IN"];
        let fullest = table::columns(&header, self.subnets.iter().take(SUBNETS_MAX).map(row));
        match self.subnets.len().saturating_sub(SUBNETS_MAX) {
            _ if self.subnets.is_empty() => String::new(),
            0 => fullest,
            more => format!("{fullest}\nand {more} more with lower usage; see `berthctl forecast`"),
        }
    }

    /// Formats the warnings with one line per reason, so that a hundred waiting pods cannot hide an
    /// unresponsive server.
    fn warnings(&self) -> String {
        let mut reasons: Vec<(&v1::Trouble, usize)> = Vec::new();
        for warning in &self.warnings {
            match reasons
                .iter_mut()
                .find(|(first, _)| first.reason == warning.reason)
            {
                Some((_, others)) => *others += 1,
                None => reasons.push((warning, 0)),
            }
        }
        reasons.truncate(REASONS_MAX);
        let line = |(warning, others): &(&v1::Trouble, usize)| {
            let slash = if warning.namespace.is_empty() {
                ""
            } else {
                "/"
            };
            let others = if *others == 0 {
                String::new()
            } else {
                format!(" (and {others} more)")
            };
            format!(
                "{} {}{slash}{}{others}: {}",
                warning.kind, warning.namespace, warning.name, warning.message
            )
        };
        let mut lines: Vec<String> = reasons.iter().map(line).collect();
        if lines.len() < self.warnings.len() {
            lines.push(format!(
                "`berthctl status -o yaml` shows all {} warnings",
                self.warnings.len()
            ));
        }
        lines.join("\n")
    }
}

impl Document for Overview {
    fn text(&self) -> String {
        let server = |name: &String| {
            if self.leader.as_ref() == Some(name) {
                format!("{name} (leader)")
            } else {
                name.clone()
            }
        };
        let names: Vec<String> = self.servers.iter().map(server).collect();
        let mut servers = names.join(", ");
        if self.voters < 3 {
            servers += "; no redundancy until three servers vote";
        }
        let fields = table::fields(&[
            ("servers", servers),
            (
                "version",
                format!("{}, cluster version {}", self.version, self.cluster_version),
            ),
            ("nodes", self.nodes.to_string()),
            ("allocations", self.allocations.to_string()),
        ]);
        let mut verdict = self.headline();
        if !self.acknowledged.is_empty() {
            verdict += &format!(
                " ({} acknowledged; see `berthctl finding list`)",
                self.acknowledged.len()
            );
        }
        let mut parts = vec![verdict, self.warnings(), fields, self.subnets()];
        parts.extend(self.beside.iter().map(beside));
        parts.push(chosen(&self.chosen_values));
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }

    fn is_success(&self) -> bool {
        self.is_all_right
    }
}
