//! Implements `berthctl import host-local`, which takes over the addresses that the `host-local`
//! CNI plugin has assigned on this node.

mod directory;
mod live_addresses;
mod machine;

use std::path::PathBuf;

use berth_client::Error as CallError;
use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;
use clap::Args;

use crate::report::host_local::{Import, ImportedAddress, Outcome};
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use directory::Attachment;
use machine::Machine;

const EXAMPLES: &str = "\
Examples, on the node itself, as root:
  berthctl import host-local /var/lib/cni/networks/pods --dry-run
  berthctl import host-local /var/lib/cni/networks/pods

Run this after you have cordoned the node (kubectl cordon) and switched its CNI configuration to berth-cni. From then on, the container
runtime notifies Berth when an imported pod ends, and its address is freed. The directory is not modified, and the import can be repeated.
The exit status is 1 if there is a conflict: the address may then be in use twice, and its row shows what to do.";

/// How many of an address's most recent history events we search, to see whether an earlier import
/// has already handled it. An address rarely has more events than this since its import.
const EVENTS_MAX: u32 = 100;

/// Import the addresses that running pods got from the host-local plugin, so that no new pod gets
/// them
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct HostLocal {
    /// host-local's directory for the network: its dataDir, followed by the network's name
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
    /// Change nothing, and show what would be done
    #[arg(long)]
    dry_run: bool,
    /// The network's name in the new CNI configuration, if it has changed [default: the directory's
    /// name]
    #[arg(long, value_name = "NAME")]
    network: Option<String>,
    /// This machine's node name, as in berth-cni's configuration [default: the host name in lower
    /// case]
    #[arg(long, value_name = "NAME", env = "BERTH_NODE")]
    node: Option<String>,
    /// The Kubernetes cluster, as in berth-cni's configuration
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
}

/// The connection and settings that every call of a host-local import needs.
struct Importer<'a> {
    session: &'a Session,
    cluster: String,
    machine: Machine,
    is_dry_run: bool,
}

// === impl HostLocal ===

impl HostLocal {
    /// Imports the container interfaces in host-local's directory, one at a time. Each address that
    /// is still in use is allocated to its container, as if the container had just requested it.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let unreadable = |source| Error::Unreadable {
            path: self.directory.clone(),
            source,
        };
        let found =
            directory::read(&self.directory, self.network.as_deref()).map_err(unreadable)?;
        let machine = Machine::this(self.node)?;
        machine.check_same_boot(session).await?;
        let importer = Importer {
            session,
            cluster: self.cluster,
            machine,
            is_dry_run: self.dry_run,
        };
        let mut import = Import::new(self.dry_run);
        for attachment in found {
            import.extend(importer.import_attachment(&attachment).await?);
        }
        Ok(Box::new(import))
    }
}

// === impl Importer ===

impl Importer<'_> {
    async fn import_attachment(
        &self,
        attachment: &Attachment,
    ) -> Result<Vec<ImportedAddress>, Error> {
        let row = |address: &String, outcome, reason: String| ImportedAddress {
            address: address.clone(),
            network: attachment.network.clone(),
            container_id: attachment.container_id.clone(),
            interface: attachment.interface.clone(),
            pod: attachment.pod_name(),
            outcome,
            reason: (!reason.is_empty()).then_some(reason),
        };
        let mut rows = Vec::new();
        let mut wanted: Vec<String> = Vec::new();
        for address in &attachment.addresses {
            if let Some(why) = attachment.gone {
                rows.push(row(address, Outcome::LeftOver, why.to_owned()));
                continue;
            }
            let is_second = |other: &String| other.contains(':') == address.contains(':');
            match self.check_address(attachment, address).await? {
                Some((outcome, reason)) => rows.push(row(address, outcome, reason)),
                None if wanted.iter().any(is_second) => {
                    let why = "the interface has a second address of this IP family, and Berth supports only one: exclude this address until the pod is gone \
                               (`berthctl vswitch set NAME --add-exclude ADDRESS`, or `exclude` in the VSwitch object)";
                    rows.push(row(address, Outcome::Conflict, why.to_owned()));
                }
                None => wanted.push(address.clone()),
            }
        }
        let (outcome, reason) = match (wanted.is_empty(), self.is_dry_run) {
            (true, _) => return Ok(rows),
            (false, true) => (Outcome::ToAdopt, String::new()),
            (false, false) => self.adopt(attachment, &wanted).await?,
        };
        let adopted = wanted.iter();
        rows.extend(adopted.map(|address| row(address, outcome, reason.clone())));
        Ok(rows)
    }

    /// Checks an address from host-local against Berth's ledger. Returns `None` if the import
    /// should allocate the address.
    ///
    /// Otherwise returns the outcome and its reason. For example, the address is already imported,
    /// lies outside all vSwitches, or belongs to another pod.
    async fn check_address(
        &self,
        attachment: &Attachment,
        address: &str,
    ) -> Result<Option<(Outcome, String)>, Error> {
        let request = v1::WhoHasRequest {
            address: address.to_owned(),
            ..Default::default()
        };
        let state = self.session.client().who_has(request).await?;
        if state.vswitch.is_empty() {
            let why =
                "no vSwitch contains this address, so Berth never gives it out; it needs no import";
            return Ok(Some((Outcome::Outside, why.to_owned())));
        }
        if state.state() == v1::AddressState::Excluded {
            let why = format!(
                "vSwitch {} excludes this address, so Berth never gives it out; it needs no import",
                state.vswitch
            );
            return Ok(Some((Outcome::Outside, why)));
        }
        let Some(holder) = state.allocation else {
            let why = "the pod that had this address has ended since an earlier import, so the address is not imported again".to_owned();
            let has_ended = !attachment.is_in_use && self.has_ended(attachment, address).await?;
            return Ok(has_ended.then_some((Outcome::LeftOver, why)));
        };
        if holder.attachment.as_ref() == Some(&self.key(attachment)) {
            return Ok(Some((Outcome::Adopted, String::new())));
        }
        let pod = holder.pod.unwrap_or_default();
        let container = holder.attachment.unwrap_or_default().container_id;
        let name = if pod.name.is_empty() {
            format!("container {container}")
        } else {
            format!("pod {}/{}", pod.namespace, pod.name)
        };
        let why = format!(
            "{name} on node {} has the same address: delete one of the two pods",
            holder.node
        );
        Ok(Some((Outcome::Conflict, why)))
    }

    /// Returns true if the history shows that Berth has already released this address for this
    /// container. The container has then ended since an earlier import. Its file in host-local's
    /// directory remains only because host-local no longer runs.
    async fn has_ended(&self, attachment: &Attachment, address: &str) -> Result<bool, Error> {
        let request = v1::ListHistoryRequest {
            subject: Some(Subject::Address(address.to_owned())),
            newest_first: true,
            page_size: EVENTS_MAX,
            ..Default::default()
        };
        let history = self.session.client().list_history(request).await?;
        let mut changes = history.groups.iter().flat_map(|group| &group.changes);
        let is_this_container =
            |key: &str| key.split('/').any(|part| part == attachment.container_id);
        Ok(changes.any(|row| {
            row.kind() == v1::RowKind::Allocation
                && row.after.is_empty()
                && is_this_container(&row.key)
        }))
    }

    /// Allocates `addresses` to the container's interface. If the request fails, retries it without
    /// the pod's identity, because the refusal may be specific to that pod. What matters is only
    /// that no other pod gets the addresses.
    async fn adopt(
        &self,
        attachment: &Attachment,
        addresses: &[String],
    ) -> Result<(Outcome, String), Error> {
        let mut request = v1::AllocateRequest {
            attachment: Some(self.key(attachment)),
            pod: Some(attachment.pod.clone()),
            node: self.machine.node.clone(),
            boot_id: self.machine.boot_id.clone(),
            machine_id: berth_conventions::machine::persistent_id(),
            invoked_at_ms: machine::boot_time_ms()?,
            requested_addresses: addresses.to_vec(),
            ..Default::default()
        };
        let client = self.session.client_with_long_timeout();
        let mut answer = client.allocate(request.clone()).await;
        if answer.is_err() && attachment.pod != v1::PodIdentity::default() {
            request.pod = Some(v1::PodIdentity::default());
            answer = client.allocate(request).await;
        }
        match answer {
            Ok(_) => Ok((Outcome::Adopted, String::new())),
            Err(error @ CallError::Refused(_)) => {
                Ok((Outcome::Conflict, Error::from(error).to_full_message()))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn key(&self, attachment: &Attachment) -> v1::AttachmentKey {
        v1::AttachmentKey {
            cluster: self.cluster.clone(),
            network: attachment.network.clone(),
            container_id: attachment.container_id.clone(),
            interface: attachment.interface.clone(),
        }
    }
}
