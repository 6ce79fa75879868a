//! Implements `berthctl cloud verify`, which tests on a spare instance that the cloud API behaves
//! as Berth assumes.

use std::cell::Cell;
use std::pin::Pin;
use std::time::{Duration, Instant};

use berth_cloud::alibaba::client::{Client, Settings};
use berth_cloud::id::{CloudVSwitchId, InstanceId, RegionId, SecurityGroupId};
use berth_cloud::verify::{self, Api, Behaviour, Plan, Report, Target, Timer};
use berth_conventions::output::note;
use clap::Args;

use super::preflight::{instance, region, security_group, vswitch};
use crate::commands::connectivity::interruption;
use crate::commands::rebuild::ask;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::verification::{Planned, Verification};

const EXAMPLES: &str = "\
Examples:
  berthctl cloud verify --region cn-hangzhou --instance i-bp1spare --dry-run
  berthctl cloud verify --region cn-hangzhou --instance i-bp1spare --vswitch vsw-bp1a --yes -o json

This creates, attaches and deletes ENIs for some minutes, with the credentials that `berthctl cloud preflight` uses; no Berth server is
needed. It deletes its ENIs after a failure or Ctrl-C too, and those that an earlier run left on this instance. The exit status is 1 if
a behaviour differed, the run ended early, or an ENI is left.";

/// Test on a spare instance that the cloud behaves as Berth assumes. Shows its plan first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Verify {
    /// The instance's region, for example cn-hangzhou
    #[arg(long, value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// A running ECS instance that does not belong to any cluster, and has only its primary ENI
    #[arg(long, value_name = "ID", value_parser = instance)]
    instance: InstanceId,
    /// The vSwitch for the test ENIs, preferably an unused one [default: the instance's vSwitch]
    #[arg(long, value_name = "ID", value_parser = vswitch)]
    vswitch: Option<CloudVSwitchId>,
    /// A security group for the test ENIs; give two to also test changing an ENI's groups [default:
    /// the instance's groups]
    #[arg(long = "security-group", value_name = "ID", value_parser = security_group)]
    security_groups: Vec<SecurityGroupId>,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

struct Stopwatch(Instant);

// === impl Verify ===

impl Verify {
    pub async fn run(self) -> Result<Box<dyn Document>, Error> {
        let client = Client::new(Settings::from_environment(self.region)?)?;
        let api = Api {
            cloud: &client,
            timer: &Stopwatch(Instant::now()),
        };
        let target = Target {
            instance: self.instance,
            vswitch: self.vswitch,
            security_groups: self.security_groups,
        };
        let plan = Plan::new(api, target)
            .await
            .map_err(|refusal| Error::with_remedy(refusal, "nothing was changed"))?;
        let planned = Planned::new(&plan);
        if self.dry_run {
            return Ok(Box::new(planned));
        }
        note(&planned.text());
        if !self.yes && !ask("Is this a spare instance, and shall the test begin?")? {
            return Err(Error::with_remedy(
                "nothing was changed",
                "to carry out this plan, run the command with --yes",
            ));
        }
        Ok(Box::new(Verification::new(
            &plan,
            carry_out(api, &plan).await?,
        )))
    }
}

/// Runs the planned tests. The first interrupt signal stops the tests and starts deleting the test
/// ENIs. A second signal aborts that cleanup.
async fn carry_out(api: Api<'_>, plan: &Plan) -> Result<Report, Error> {
    let first = interruption()?;
    let interrupted = Cell::new(false);
    let signals = async {
        first.await;
        interrupted.set(true);
        note("deleting the test ENIs; press Ctrl-C again to leave them");
        interruption()?.await;
        Err(Error::with_remedy(
            "test ENIs may be left",
            "run the command again to delete them",
        ))
    };
    let is_interrupted = || interrupted.get();
    let begins = |behaviour: &Behaviour| note(&format!("trying {}", behaviour.name));
    tokio::select! {
        report = verify::run(api, plan, &is_interrupted, &begins) => Ok(report),
        ended = signals => ended,
    }
}

impl Timer for Stopwatch {
    fn now_ms(&self) -> u64 {
        self.0.elapsed().as_millis() as u64
    }

    fn sleep(&self, duration_ms: u64) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(Duration::from_millis(duration_ms)))
    }
}
