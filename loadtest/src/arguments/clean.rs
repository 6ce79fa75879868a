//! Defines the options of `berth-loadtest clean`.

use clap::Args;

use super::ClusterArguments;
use super::kubernetes::KubeconfigArguments;

#[derive(Debug, Args)]
#[command(
    mut_arg("kubeconfig", |flag| flag.requires("kubernetes")),
    mut_arg("kube_context", |flag| flag.requires("kubernetes"))
)]
pub struct CleanArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Only show what would be removed
    #[arg(long)]
    pub dry_run: bool,
    /// Remove the namespaces that `berth-loadtest kubernetes` has left behind, instead of subnets,
    /// nodes and claims; needs no Berth server
    #[arg(long, help_heading = "Kubernetes")]
    pub kubernetes: bool,
    #[command(flatten)]
    pub kubeconfig: KubeconfigArguments,
}
