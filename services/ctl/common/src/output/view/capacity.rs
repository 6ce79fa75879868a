//! Displays how many pods fit on an instance type in each ENI mode.

use berth_proto::v1;

use super::yes_or_no;
use crate::output::Document;
use crate::output::table;

impl Document for v1::CapacityResponse {
    fn text(&self) -> String {
        let mut parts = vec![head(self), modes(&self.modes)];
        let mut lines: Vec<String> = Vec::new();
        for line in self.modes.iter().flat_map(remarks) {
            // Print each remark only once. The two modes in which pods share ENIs often produce the
            // same remarks.
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        parts.extend((!lines.is_empty()).then(|| lines.join("\n")));
        parts.join("\n\n")
    }

    fn is_success(&self) -> bool {
        self.modes.iter().any(|mode| mode.obstacles.is_empty())
    }
}

fn head(capacity: &v1::CapacityResponse) -> String {
    let limits = capacity.limits.unwrap_or_default();
    format!(
        "{}: {} ENIs including the primary one; IPv4 addresses per ENI: {}; IPv6 addresses per ENI: {}; trunk support: {}",
        capacity.instance_type,
        limits.enis,
        limits.addresses_per_eni,
        or_unknown(limits.ipv6_per_eni),
        or_unknown(limits.can_trunk.map(yes_or_no))
    )
}

fn modes(modes: &[v1::ModeCapacity]) -> String {
    // Show the eRDMA columns only if they are used. For most nodes they would only contain zeros.
    let rdma = modes.iter().any(|mode| mode.rdma_enis > 0);
    let mut header = vec!["MODE", "JOINS", "PODS", "STATIC", "OWN ENI"];
    header.extend(["RDMA ENIS", "RDMA PODS"].iter().filter(|_| rdma));
    header.extend(["MAX PODS", "HOST NETWORK", "ENI CLASSES"]);
    let row = |mode: &v1::ModeCapacity| {
        let mut row = vec![
            mode.mode.clone(),
            yes_or_no(mode.obstacles.is_empty()),
            mode.pods.to_string(),
            mode.static_pods.to_string(),
            or_unknown(mode.own_eni_pods),
        ];
        let kept = [mode.rdma_enis.to_string(), mode.rdma_pods.to_string()];
        row.extend(kept.into_iter().filter(|_| rdma));
        row.extend([
            mode.max_pods.to_string(),
            mode.host_network_pods.to_string(),
            or_unknown(mode.eni_classes),
        ]);
        row
    };
    table::columns(&header, modes.iter().map(row))
}

fn remarks(mode: &v1::ModeCapacity) -> Vec<String> {
    let obstacles = mode.obstacles.iter();
    let mut lines: Vec<String> = obstacles.map(|obstacle| obstacle.message.clone()).collect();
    if mode.stranded_addresses > 0 {
        lines.push(format!(
            "{} mode: {} addresses cannot be used, because the kubelet runs at most {} pods while the ENIs have room for {}; raise the \
             kubelet's maxPods to use them",
            mode.mode,
            mode.stranded_addresses,
            mode.max_pods,
            mode.pods.saturating_add(mode.rdma_pods)
        ));
    }
    lines
}

fn or_unknown<N: ToString>(number: Option<N>) -> String {
    number.map_or("unknown".to_owned(), |number| number.to_string())
}
