//! Applies `IPClaim` objects. Each object declares a claim, which is a static address that stays
//! reserved for as long as the object exists.
//!
//! If the object names an address that its claim does not have, that address becomes the claim's
//! next address. The claim switches to it when a new pod starts. A claim is replaced at once only
//! if a pod has just created it, before the operator could apply the object.

pub(super) mod changes;
mod egress;
pub(super) mod generated;
mod keyed;

use std::collections::{BTreeSet, HashMap};

use berth_address::parse;
use berth_client::{Client, Error};
use berth_conventions::generated_claim;
use berth_conventions::reason::Reason;
use berth_proto::v1::{
    Claim, CreateClaimRequest, DeclaredFact, DeleteClaimRequest, ExtendClaimRequest,
    GetClaimRequest, GetVSwitchRequest, ListTroublesRequest, MoveClaimRequest, RefusalCode,
};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Kind;
use super::problem::{Problem, ProblemKind};
use super::spec::{Row, Spec, Target, Versions, ranges, texts};
use crate::terms::ObjectKind;

/// The release policy of a claim that an IPClaim declares. With any other policy, Berth could
/// release the address while the IPClaim still exists.
const POLICY: &str = "never";
/// The keys in a row's settings that show a pending move or a pending end of the claim. They are
/// absent while no change is pending. The object's status also shows the next addresses.
const NEXT_ADDRESSES: &str = "nextAddresses";
pub(super) const IS_ENDING: &str = "isEnding";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IpClaim {
    pod: Option<String>,
    interface: String,
    key: String,
    v_switch_options: Vec<String>,
    addresses: Vec<String>,
    #[serde(rename = "securityGroupIDs")]
    security_groups: BTreeSet<String>,
    egress: Option<egress::Egress>,
}

// === impl IpClaim ===

impl Spec for IpClaim {
    const KIND: Kind = Kind::CLAIM;
    const NOUN: &str = "claim";

    fn name(&self, at: &Target) -> String {
        format!("{}/{}/{}", at.cluster, at.namespace, self.identity(at.name))
    }

    fn is_generated(object: &DynamicObject) -> bool {
        let label = object.labels().get(generated_claim::LABEL);
        generated_claim::id(&object.name_any()).is_some() && label.is_some()
    }

    fn affected_pods(&self, name: &str) -> Result<DeclaredFact, Problem> {
        let named = ranges("addresses", &self.addresses).unwrap_or_default();
        let singles = named.iter().filter(|range| range.first == range.last);
        Ok(DeclaredFact {
            addresses: singles.map(|range| range.first.to_string()).collect(),
            claim: self.identity(name),
            pod_selector: self
                .egress
                .as_ref()
                .map(egress::Egress::selector)
                .transpose()?,
            ..DeclaredFact::default()
        })
    }

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let name = self.name(at);
        let stale = false;
        let row = at.berth.get_claim(GetClaimRequest { name, stale }).await?;
        Ok(row.into())
    }

    async fn put(&self, at: &Target<'_>, before: Option<&Row>) -> Result<(), Problem> {
        if let Some(row) = before {
            self.add_named_family(at, &row.settings).await?;
        }
        if let Some(egress) = &self.egress {
            return egress.put(self, at, before).await;
        }
        let Some(Row { settings, .. }) = before else {
            at.berth.create_claim(self.to_create(at)).await?;
            return Ok(());
        };
        // If an earlier IPClaim was deleted while the pod ran, the claim is marked to end with that
        // pod. Remove that mark first, because the steps below may be refused.
        if settings[IS_ENDING] == true {
            self.keep(at).await?;
        }
        let is_misplaced = self.mismatched_field(settings)?.is_some();
        let has_other_groups = self.has_other_groups(settings);
        if (is_misplaced || has_other_groups) && self.replace_young_claim(at).await? {
            return Ok(());
        }
        if has_other_groups {
            let name = self.name(at);
            let found = &settings["securityGroupIDs"];
            let message = format!(
                "the existing claim {name} has securityGroupIDs {found}, which this object cannot change; edit the object to match, or \
                 stop the pod and run `berthctl claim delete {name}`; the operator then creates the claim again"
            );
            return Err(Problem::new(ProblemKind::Conflict, message));
        }
        if is_misplaced || !settings[NEXT_ADDRESSES].is_null() {
            let mut vswitches = self.v_switch_options.iter().cloned();
            let request = MoveClaimRequest {
                change: at.change(),
                name: self.name(at),
                vswitch: vswitches.next().unwrap_or_default(),
                other_vswitches: vswitches.collect(),
                addresses: self.addresses.clone(),
                is_declared: true,
            };
            at.berth.move_claim(request).await?;
        }
        // Set the release policy to "never". If a pod created the claim, this request also makes
        // the object its owner. That prevents later edits of the object from replacing the claim.
        if !at.is_owner || settings["policy"] != POLICY {
            self.keep(at).await?;
        }
        Ok(())
    }

    async fn keep(&self, at: &Target<'_>) -> Result<(), Error> {
        let request = ExtendClaimRequest {
            change: at.change(),
            name: self.name(at),
            policy: POLICY.to_owned(),
            for_ms: 0,
        };
        at.berth.extend_claim(request).await.map(drop)
    }

    fn is_suspended(&self, row: &Row) -> bool {
        self.egress.is_some() && egress::is_suspended(row)
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let request = DeleteClaimRequest {
            ends_with_pod: true,
            change: at.change(),
            name: self.name(at),
            override_holder: false,
            claim_id: 0,
        };
        at.berth.delete_claim(request).await.map(drop)
    }

    async fn versions(berth: &Client, last: Versions) -> Result<Versions, Error> {
        changes::update(berth, last, |claim| Some(Row::from(claim).version())).await
    }

    /// Returns the reasons why pods are waiting for an address, keyed by the name of each pod's
    /// claim. This lets the status of a pod's IPClaim show the problem too.
    async fn troubles(berth: &Client, cluster: &str) -> Result<HashMap<String, Problem>, Error> {
        let cluster = cluster.to_owned();
        let answer = berth.list_troubles(ListTroublesRequest { cluster }).await?;
        let pods = answer
            .troubles
            .into_iter()
            .filter(|trouble| ObjectKind::Pod == trouble.kind.as_str().into());
        let named = pods.map(|pod| {
            let name = format!("{}/{}/{}", pod.cluster, pod.namespace, pod.name);
            let kind = ProblemKind::Finding(Reason::named(&pod.reason));
            (name, Problem::new(kind, pod.message))
        });
        Ok(named.collect())
    }
}

impl IpClaim {
    /// Returns the claim's name within its namespace: `egress=NAME`, `key=KEY`, or the pod's name.
    /// `object` is the IPClaim's name.
    fn identity(&self, object: &str) -> String {
        if self.egress.is_some() {
            return format!("egress={object}");
        }
        self.pod(object)
            .unwrap_or_else(|| format!("key={}", self.key))
    }

    /// Returns the pod and interface that the claim is for, such as "db-0" or "db-0@net1". Returns
    /// `None` if the claim is identified by a key instead.
    fn pod(&self, object: &str) -> Option<String> {
        let pod = self.pod.as_deref().unwrap_or(object);
        self.key.is_empty().then(|| match self.interface.as_str() {
            "" | "eth0" => pod.to_owned(),
            interface => format!("{pod}@{interface}"),
        })
    }

    /// Adds a second address to an existing claim, if the spec asks for an IP family that the claim
    /// lacks. For example, the user adds an IPv6 range after the claim's vSwitch became dual-stack.
    async fn add_named_family(&self, at: &Target<'_>, settings: &Value) -> Result<(), Problem> {
        let own = Vec::from_iter(texts(&settings["addresses"]).flat_map(parse::address));
        let named = ranges("addresses", &self.addresses)?;
        let names_other_family = matches!(own[..], [only]
            if named.iter().any(|range| range.first.is_ipv4() != only.is_ipv4()));
        if !names_other_family || self.mismatched_field(settings)?.is_some() {
            return Ok(());
        }
        let name = settings["vSwitch"].as_str().unwrap_or_default().to_owned();
        let request = GetVSwitchRequest { name, stale: false };
        let vswitch = at.berth.get_vswitch(request).await?;
        // The spec may list ranges for several vSwitches. So it can name both IP families although
        // this claim's vSwitch has only one. Add the address only if this vSwitch has both.
        if !vswitch.ipv4_cidr.is_empty() && !vswitch.ipv6_cidr.is_empty() {
            let request = MoveClaimRequest {
                is_declared: false,
                other_vswitches: Vec::new(),
                change: at.change(),
                name: self.name(at),
                vswitch: vswitch.name,
                addresses: self.addresses.clone(),
            };
            at.berth.move_claim(request).await?;
        }
        Ok(())
    }

    /// Builds the request that creates the claim.
    ///
    /// The object's status may show the addresses that the claim had before. If they still fit the
    /// spec, the request asks for the same addresses. So a claim that the ledger has lost, for
    /// example in a restore from backup, gets its addresses back.
    fn to_create(&self, at: &Target) -> CreateClaimRequest {
        let mut vswitches = self.v_switch_options.iter().cloned();
        let addresses = match self.mismatched_field(at.status) {
            Ok(None) => self.addresses_with(&at.status["addresses"]),
            _ => self.addresses.clone(),
        };
        CreateClaimRequest {
            restored_claim_id: 0,
            change: at.change(),
            cluster: at.cluster.to_owned(),
            namespace: at.namespace.to_owned(),
            pod: self.pod(at.name).unwrap_or_default(),
            key: self.key.clone(),
            vswitch: vswitches.next().unwrap_or_default(),
            other_vswitches: vswitches.collect(),
            addresses,
            policy: POLICY.to_owned(),
            declared_wall_ms: at.created_wall_ms,
            security_groups: self.security_groups.iter().cloned().collect(),
        }
    }

    /// Returns the addresses in `former`. If `former` lacks an IP family, the spec's addresses and
    /// ranges of that family are appended.
    fn addresses_with(&self, former: &Value) -> Vec<String> {
        let is_lacking =
            |named: &&str| texts(former).all(|own| own.contains(':') != named.contains(':'));
        let added = self.addresses.iter().map(String::as_str).filter(is_lacking);
        texts(former).chain(added).map(str::to_owned).collect()
    }

    /// Replaces the existing claim, if a pod created it just before this object was applied.
    /// Returns false if the claim is older.
    async fn replace_young_claim(&self, at: &Target<'_>) -> Result<bool, Error> {
        let replacement = CreateClaimRequest {
            addresses: self.addresses.clone(),
            ..self.to_create(at)
        };
        match at.berth.create_claim(replacement).await {
            Err(error) if error.code() == RefusalCode::AlreadyExists => Ok(false),
            created => created.map(|_| true),
        }
    }

    fn has_other_groups(&self, settings: &Value) -> bool {
        let groups: BTreeSet<&str> = texts(&settings["securityGroupIDs"]).collect();
        !groups.into_iter().eq(&self.security_groups)
    }

    /// Checks whether a claim's vSwitch and addresses fit this spec. `found` is either the claim's
    /// settings or the object's status. Returns the name of the first field that does not fit:
    /// "vSwitch" or "addresses".
    ///
    /// If the spec names no address in an IP family, any address of that family fits.
    fn mismatched_field(&self, found: &Value) -> Result<Option<&'static str>, Problem> {
        if !self
            .v_switch_options
            .iter()
            .any(|name| found["vSwitch"] == *name)
        {
            return Ok(Some("vSwitch"));
        }
        let ranges = ranges("addresses", &self.addresses)?;
        let mut addresses = texts(&found["addresses"]).flat_map(parse::address);
        let is_outside = addresses.any(|address| {
            let is_named = ranges
                .iter()
                .any(|range| range.first.is_ipv4() == address.is_ipv4());
            is_named && !ranges.iter().any(|range| range.contains(address))
        });
        Ok(is_outside.then_some("addresses"))
    }
}

impl From<Claim> for Row {
    fn from(row: Claim) -> Self {
        let lost = format!(
            "the cloud has assigned this claim's address to {}; run `berthctl check --cloud`",
            row.lost_to
        );
        let mut shown = Self {
            settings: json!({
                "vSwitch": row.vswitch, "addresses": row.addresses, "securityGroupIDs": row.security_groups, "policy": row.policy,
            }),
            status: json!({
                "vSwitch": row.vswitch, "addresses": row.addresses, "state": row.state, "pod": row.holder_pod, "node": row.node,
            }),
            // Report the claim as unused, so that the operator always tries to delete it. Only the
            // servers can tell whether the pod that holds the address is already terminating.
            is_used: false,
            warnings: Vec::from_iter((!row.lost_to.is_empty()).then_some(lost)),
            unservable: None,
        };
        if !row.next_addresses.is_empty() {
            shown.settings[NEXT_ADDRESSES] = json!(row.next_addresses);
            shown.status[NEXT_ADDRESSES] = json!(row.next_addresses);
            shown.status["nextVSwitch"] = json!(row.next_vswitch);
        }
        if row.is_ending {
            shown.settings[IS_ENDING] = json!(true);
        }
        if let Some(state) = row.egress {
            egress::add_to_row(*state, &mut shown);
        }
        shown
    }
}
