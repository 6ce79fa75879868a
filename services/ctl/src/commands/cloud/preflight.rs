//! Implements `berthctl cloud preflight`, which checks a cloud account with read-only calls before
//! Berth uses it.

use berth_cloud::alibaba::client::{Client, Settings};
use berth_cloud::id::{CloudVSwitchId, InstanceId, RegionId, SecurityGroupId};
use berth_cloud::preflight::{Question, inspect};
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::preflight::Preflight as View;

const EXAMPLES: &str = "\
Examples:
  berthctl cloud preflight --region cn-hangzhou --instance i-bp1node
  berthctl cloud preflight --region cn-hangzhou --instance i-bp1node --vswitch vsw-bp1a --vswitch vsw-bp1b --security-group sg-bp1
  ECS_ENDPOINT=127.0.0.1:8080 VPC_ENDPOINT=127.0.0.1:8080 berthctl cloud preflight --region cn-hangzhou --instance i-g7

This makes only read-only calls, directly from this machine; no Berth server is needed. Credentials are found as in Alibaba Cloud's SDKs:
ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET, the role of the pod's service account (RRSA), a profile in
~/.aliyun/config.json or ~/.alibabacloud/credentials, the machine's role, or ALIBABA_CLOUD_CREDENTIALS_URI. HTTPS_PROXY and NO_PROXY apply.
If ALIBABA_CLOUD_ROLE_ARN is set, that role is assumed with the credentials that were found. Write permissions cannot be tested without
making changes, so `berthctl cloud verify` tests them. The exit status is 1 if something is missing, and 0 if there are only recommendations.";

/// Check a cloud account before Berth uses it: permissions, instance types and zones. Changes
/// nothing
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Preflight {
    /// The cluster's region, for example cn-hangzhou
    #[arg(long, value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// An ECS instance that will be a node; may be repeated
    #[arg(long = "instance", value_name = "ID", value_parser = instance)]
    instances: Vec<InstanceId>,
    /// A vSwitch for pods; may be repeated [default: all vSwitches in the instances' VPCs]
    #[arg(long = "vswitch", value_name = "ID", value_parser = vswitch)]
    vswitches: Vec<CloudVSwitchId>,
    /// A security group for the pods' ENIs; may be repeated [default: the instances' groups]
    #[arg(long = "security-group", value_name = "ID", value_parser = security_group)]
    security_groups: Vec<SecurityGroupId>,
}

// === impl Preflight ===

impl Preflight {
    pub async fn run(self) -> Result<Box<dyn Document>, Error> {
        let client = Client::new(Settings::from_environment(self.region)?)?;
        let question = Question {
            instances: self.instances,
            vswitches: self.vswitches,
            security_groups: self.security_groups,
        };
        let seen = inspect(&client, &question).await;
        Ok(Box::new(View::new(&seen, &question)))
    }
}

/// The error message for an argument that is not a valid cloud resource ID.
const NO_ID: &str =
    "an id must be 1 to 128 letters, digits or punctuation characters, without spaces";

pub(super) fn region(text: &str) -> Result<RegionId, &'static str> {
    RegionId::new(text.trim().to_lowercase()).ok_or(NO_ID)
}

pub(super) fn instance(text: &str) -> Result<InstanceId, &'static str> {
    InstanceId::new(text.trim().to_lowercase()).ok_or(NO_ID)
}

pub(super) fn vswitch(text: &str) -> Result<CloudVSwitchId, &'static str> {
    CloudVSwitchId::new(text.trim().to_lowercase()).ok_or(NO_ID)
}

pub(super) fn security_group(text: &str) -> Result<SecurityGroupId, &'static str> {
    SecurityGroupId::new(text.trim().to_lowercase()).ok_or(NO_ID)
}
