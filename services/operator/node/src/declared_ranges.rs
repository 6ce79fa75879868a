//! Finds the pod CIDRs that were configured when the cluster was set up, such as kubeadm's
//! `--pod-network-cidr`.
//!
//! No Kubernetes API returns these CIDRs. But they are passed to kube-controller-manager and
//! kube-proxy at startup, so we read them from those processes. This works whether the programs run
//! as pods or as services on the node.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const PROGRAMS: [&str; 2] = ["kube-controller-manager", "kube-proxy"];
const FLAG: &str = "--cluster-cidr";

/// Returns the pod ranges with which kube-controller-manager and kube-proxy were started on this
/// node. `proc` is the path of the node's /proc.
pub fn of_processes(proc: &Path) -> Vec<String> {
    let mut ranges = BTreeSet::new();
    for process in fs::read_dir(proc).into_iter().flatten().flatten() {
        let command = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        let words = Vec::from_iter(command.split('\0'));
        let program = words[0].rsplit('/').next().unwrap_or_default();
        // Trust only processes in the same network namespace as ours. Any pod could name its
        // process `kube-proxy`, but an ordinary pod has its own network namespace.
        let namespace = |process: &Path| fs::read_link(process.join("ns/net")).ok();
        if !PROGRAMS.contains(&program)
            || namespace(&process.path()) != namespace(&proc.join("self"))
        {
            continue;
        }
        ranges.extend(of_arguments(&words));
        for path in flag_values(&words, "--config") {
            let file = process
                .path()
                .join("root")
                .join(path.trim_start_matches('/'));
            ranges.extend(of_proxy_config(
                &fs::read_to_string(file).unwrap_or_default(),
            ));
        }
    }
    ranges.into_iter().collect()
}

/// Returns the ranges of the flag `--cluster-cidr` on a command line.
pub fn of_arguments(words: &[&str]) -> Vec<String> {
    flag_values(words, FLAG)
        .into_iter()
        .flat_map(split)
        .collect()
}

/// Returns the ranges of the key `clusterCIDR` in kube-proxy's configuration file.
fn of_proxy_config(yaml: &str) -> Vec<String> {
    let lists = yaml
        .lines()
        .filter_map(|line| line.strip_prefix("clusterCIDR:"));
    lists.flat_map(split).collect()
}

/// Returns each value of a flag, whether it follows an equals sign or is the next word.
fn flag_values<'a>(words: &[&'a str], flag: &str) -> Vec<&'a str> {
    let value = |index: usize| match words[index].strip_prefix(flag)? {
        "" => words.get(index + 1).copied(),
        rest => rest.strip_prefix('='),
    };
    (0..words.len()).filter_map(value).collect()
}

fn split(list: &str) -> Vec<String> {
    let parts = list.split([',', ' ', '"', '\'']);
    parts
        .filter(|part| part.parse::<ipnet::IpNet>().is_ok())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::of_processes;

    /// Promise: the ranges come from Kubernetes' flags and files. Other programs and pods do not count (the controls).
    #[test]
    fn only_kubernetes_declares_ranges() {
        let proc = TempDir::new().expect("a folder");
        for (id, namespace, command) in [
            ("self", "node", "berth-operator survey"),
            (
                "1",
                "node",
                "/bin/kube-controller-manager --cluster-cidr 10.1.0.0/16,fd00:1::/56",
            ),
            ("2", "node", "kube-proxy --cluster-cidr=10.2.0.0/16"),
            ("3", "node", "kube-proxy --config=/config.conf"),
            ("4", "node", "grep --cluster-cidr=10.4.0.0/16"),
            ("5", "pod", "kube-proxy --cluster-cidr=10.5.0.0/16"),
        ] {
            let process = proc.path().join(id);
            for folder in ["ns", "root"] {
                fs::create_dir_all(process.join(folder)).expect("a folder");
            }
            symlink(namespace, process.join("ns/net")).expect("a link");
            fs::write(process.join("cmdline"), command.replace(' ', "\0")).expect("written");
            let config = "mode: \"\"\r\nclusterCIDR: \"10.3.0.0/16\"\r\n";
            fs::write(process.join("root/config.conf"), config).expect("written");
        }
        assert_eq!(
            of_processes(proc.path()),
            ["10.1.0.0/16", "10.2.0.0/16", "10.3.0.0/16", "fd00:1::/56"]
        );
    }
}
