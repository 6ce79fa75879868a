//! The part of `berthctl claim create` and `set` that handles egress claims. An egress claim is a
//! source address that the selected pods share for their calls to hosts outside the cluster.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::options::resettable::{Resettable, or_default};
use berthctl_common::session::Session;
use berthctl_common::time::Moment;

const HEADING: &str = "Options of an egress claim (NAMESPACE/egress=NAME)";
/// How long the servers remember a request ID.
const REQUEST_ID_LIFETIME_MS: u64 = 10 * 60 * 1_000;

/// The options that set an egress claim's spec.
#[derive(Debug, Args)]
#[group(id = "egress")]
pub struct Settings {
    /// Select the namespace's pods by label, in the syntax of `kubectl --selector`:
    /// app=billing,tier!=canary. A new egress claim needs this or --all-pods
    #[arg(
        short = 'l',
        long,
        visible_alias = "selector",
        alias = "pod-selector",
        value_name = "SELECTOR",
        value_parser = selector,
        help_heading = HEADING
    )]
    pod_labels: Option<String>,
    /// Select all pods of the namespace
    #[arg(long, alias = "match-all", conflicts_with = "pod_labels", help_heading = HEADING)]
    all_pods: bool,
    /// The hosts that see the claim's address; repeat the option or separate addresses and CIDRs
    /// with commas. Replaces the current list, and '' clears it. An empty list means all hosts
    /// outside the cluster
    #[arg(
        long = "destination",
        alias = "destinations",
        value_name = "CIDR",
        value_delimiter = ',',
        help_heading = HEADING
    )]
    destinations: Vec<String>,
    /// The hosts that never see the claim's address, even if --destination contains them. Written
    /// like --destination. Replaces the current list, and '' clears it
    #[arg(long, value_name = "CIDR", value_delimiter = ',', help_heading = HEADING)]
    except: Vec<String>,
    /// The number of ports that a node starts with while ports are plentiful, from 32 to 64512, or
    /// "default" for 2016. Nodes get more on demand, so this option is rarely needed
    #[arg(long, value_name = "NUMBER", value_parser = or_default(port_count), help_heading = HEADING)]
    ports_per_node: Option<Resettable<u32>>,
}

/// Refuses an empty selector, so that an unset shell variable cannot select a whole namespace.
fn selector(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err(
            "the selector is empty; give labels such as app=billing, or use --all-pods".into(),
        );
    }
    Ok(text.to_owned())
}

fn port_count(text: &str) -> Result<u32, String> {
    text.parse()
        .map_err(|_| "write a whole number from 32 to 64512, or \"default\"".into())
}

// === impl Settings ===

impl Settings {
    /// Returns true if the command line has any of these options.
    pub fn is_given(&self) -> bool {
        self.has_selector()
            || !self.destinations.is_empty()
            || !self.except.is_empty()
            || self.ports_per_node.is_some()
    }

    fn has_selector(&self) -> bool {
        self.all_pods || self.pod_labels.is_some()
    }

    /// Creates the egress claim that `request` names, with these settings as its spec.
    pub async fn create(
        &self,
        session: &Session,
        mut request: v1::SetEgressClaimRequest,
    ) -> Result<v1::Claim, Error> {
        let spec = self.apply_to(None)?;
        // Check that the claim does not exist yet. Otherwise the SetEgressClaim call would silently
        // replace its spec.
        match get(session, &request.name).await {
            Err(error) if error.code() == v1::RefusalCode::NotFound => {}
            Err(error) => return Err(error.into()),
            Ok(claim) if is_repeated(session, &request).await? => return Ok(claim),
            Ok(claim) => {
                check_not_ending(&claim)?;
                let name = claim.name;
                return Err(Error::with_remedy(
                    format!("claim {name} already exists"),
                    format!("change it with `berthctl claim set {name}`, or choose another name"),
                ));
            }
        }
        request.spec = Some(spec);
        let client = session.client_with_long_timeout();
        Ok(client.set_egress_claim(request).await?)
    }

    /// Changes the given settings of the egress claim `name`, and keeps its other settings.
    pub async fn change(
        &self,
        session: &Session,
        name: String,
        change: &Change,
    ) -> Result<v1::Claim, Error> {
        if !v1::is_egress_claim(&name) {
            return Err(not_an_egress_claim(&name));
        }
        let claim = get(session, &name).await?;
        check_not_ending(&claim)?;
        let spec = self.apply_to(claim.egress.and_then(|status| status.spec))?;
        let request = v1::SetEgressClaimRequest {
            change: Some(change.to_wire()),
            name,
            spec: Some(spec),
            ..Default::default()
        };
        Ok(session.client().set_egress_claim(request).await?)
    }

    /// Applies these options to the claim's `current` spec, and returns the new spec. `current` is
    /// `None` for a new claim. It is also `None` for an imported claim, because an import stores
    /// only the address.
    fn apply_to(&self, current: Option<v1::EgressSpec>) -> Result<v1::EgressSpec, Error> {
        if current.is_none() && !self.has_selector() {
            return Err(Error::with_remedy(
                "an egress claim needs to select pods",
                "add --pod-labels SELECTOR, or --all-pods for all pods of the namespace",
            ));
        }
        let mut spec = current.unwrap_or_default();
        if self.has_selector() {
            spec.pod_selector = self.pod_labels.clone().unwrap_or_default();
        }
        if !self.destinations.is_empty() {
            spec.destinations = field_mask::trimmed(&self.destinations);
        }
        if !self.except.is_empty() {
            spec.except = field_mask::trimmed(&self.except);
        }
        if let Some(Resettable(ports)) = self.ports_per_node {
            spec.ports_per_node = ports.unwrap_or(0);
        }
        Ok(spec)
    }
}

/// Returns the error for a command that uses egress options on a claim that is not an egress claim.
/// `name` is the claim's name, in the form CLUSTER/NAMESPACE/NAME.
pub fn not_an_egress_claim(name: &str) -> Error {
    let short = name.split_once('/').map_or(name, |(_cluster, rest)| rest);
    let (namespace, own) = short.split_once('/').unwrap_or(("NAMESPACE", short));
    let own = if own.contains(['=', '@', '#']) {
        "NAME"
    } else {
        own
    };
    Error::with_remedy(
        format!(
            "{short} does not name an egress claim, so it has no selector, destinations, exceptions or ports"
        ),
        format!("write {namespace}/egress={own}, or leave out those options"),
    )
}

async fn get(session: &Session, name: &str) -> Result<v1::Claim, berth_client::Error> {
    let request = v1::GetClaimRequest {
        name: name.to_owned(),
        stale: false,
    };
    session.client().get_claim(request).await
}

/// Returns true if a recent request with the same `--request-id` has already set this claim.
async fn is_repeated(
    session: &Session,
    request: &v1::SetEgressClaimRequest,
) -> Result<bool, Error> {
    let id = request.change.clone().unwrap_or_default().request_id;
    if id.is_empty() {
        return Ok(false);
    }
    let query = v1::ListHistoryRequest {
        subject: Some(v1::list_history_request::Subject::Claim(
            request.name.clone(),
        )),
        from_wall_ms: Moment::now().0.saturating_sub(REQUEST_ID_LIFETIME_MS),
        conditions: vec![format!("request_id={id}")],
        ..Default::default()
    };
    let events = session.client().list_history(query).await?.groups;
    Ok(events.iter().any(|event| event.request_id == id))
}

/// Fails if the claim is being deleted. A deletion stays pending until all nodes have stopped using
/// the claim. Setting a new spec during that time would undo the deletion.
fn check_not_ending(claim: &v1::Claim) -> Result<(), Error> {
    if claim.egress.as_ref().is_some_and(|status| status.is_ending) {
        let name = &claim.name;
        return Err(Error::with_remedy(
            format!("claim {name} is being deleted"),
            format!(
                "create it again when it is gone; `berthctl claim delete {name}` names the nodes that it waits for"
            ),
        ));
    }
    Ok(())
}
