//! Defines the options of `berth-loadtest kubernetes`.

use std::path::PathBuf;
use std::time::Duration;

use crate::Error;
use crate::kubernetes::{Connection, Options};
use crate::scenario::{Churn, Scenario};
use clap::Args;

use super::{OutputArguments, ScenarioArguments};

const HEADING: &str = "Kubernetes";

#[derive(Debug, Args)]
#[command(
    mut_arg("kube_context", |flag| flag.visible_alias("context")),
    mut_arg("scenario", |flag| flag.help("A TOML file, or a name that `berth-loadtest scenarios` lists [default: small]")),
    mut_arg("in_flight", |flag| flag.hide(true)),
    mut_arg("open_loop", |flag| flag.hide(true)),
    mut_arg("warm_up_seconds", |flag| flag.hide(true))
)]
pub struct KubernetesArguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    #[command(flatten)]
    pub output: OutputArguments,
    #[command(flatten)]
    cluster: KubeconfigArguments,
    /// Container image for the pods. Its command must keep running, and must work as any user
    /// [default: the nodes' pause image]
    #[arg(long, help_heading = HEADING)]
    image: Option<String>,
    /// Use only nodes with these labels, as in pool=test,zone!=a
    #[arg(long, help_heading = HEADING, value_name = "SELECTOR")]
    node_selector: Option<String>,
    /// Count a pod as failed if it takes longer than this to get its address, or to be deleted
    #[arg(long, help_heading = HEADING, value_name = "DURATION", default_value = "60s", value_parser = humantime::parse_duration)]
    pod_timeout: Duration,
    /// Do not ask for confirmation before creating the pods
    #[arg(short, long, help_heading = HEADING)]
    yes: bool,
}

#[derive(Debug, Args)]
pub struct KubeconfigArguments {
    /// The kubeconfig file [default: $KUBECONFIG, ~/.kube/config, or the pod's service account]
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: its current context]
    #[arg(long, help_heading = HEADING, value_name = "NAME")]
    kube_context: Option<String>,
}

// === impl KubernetesArguments ===

impl KubernetesArguments {
    pub fn churn(&self) -> Result<Churn, Error> {
        match self.scenario.load_with("small", Scenario::check_for_real_pods)? {
            Scenario::Churn(churn) => Ok(churn),
            Scenario::Allocate(_) => Err(Error::Refused(
                "real pods need a scenario of kind \"churn\", such as --scenario small; use `run` for \"allocate\"".into(),
            )),
        }
    }

    pub fn options(&self) -> Options {
        Options {
            connection: self.cluster.connection(),
            image: self.image.as_ref().map(|image| image.trim().to_owned()),
            node_selector: self.node_selector.clone().unwrap_or_default(),
            pod_timeout: self.pod_timeout,
            yes: self.yes,
        }
    }
}

// === impl KubeconfigArguments ===

impl KubeconfigArguments {
    pub fn connection(&self) -> Connection {
        Connection {
            kubeconfig: self.kubeconfig.clone(),
            context: self.kube_context.clone(),
        }
    }
}
