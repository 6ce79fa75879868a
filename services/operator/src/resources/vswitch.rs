//! Applies `VSwitch` objects, each of which declares a subnet in one zone.
//!
//! A field that the object omits keeps its value in the ledger. For example, an object without
//! `exclude` can take over an existing vSwitch without freeing its excluded addresses.

use berth_address::{AddressRange, NetworkKind, Subnet, merge, parse};
use berth_client::Error;
use berth_proto::FieldMask;
use berth_proto::v1::{
    self, CreateVSwitchRequest, DeleteVSwitchRequest, Fencing, GetVSwitchRequest,
    SetNamespacesRequest, SetVSwitchRequest,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Kind;
use super::outside::Outside;
use super::problem::{Problem, ProblemKind};
use super::spec::{Row, Spec, Target, milliseconds, ranges, texts};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VSwitch {
    zone: String,
    cidr: String,
    ipv6_cidr: String,
    gateway: String,
    ipv6_gateway: String,
    exclude: Option<Vec<String>>,
    namespaces: Option<Vec<String>>,
    auto_assign: Option<bool>,
    cooling: Option<String>,
    fencing: String,
    #[serde(rename = "cloudID")]
    cloud_id: String,
    #[serde(flatten)]
    outside: Outside,
}

// === impl VSwitch ===

impl Spec for VSwitch {
    const KIND: Kind = Kind::VSWITCH;
    const NOUN: &str = "vswitch";

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let name = self.name(at);
        let stale = false;
        let row = at
            .berth
            .get_vswitch(GetVSwitchRequest { name, stale })
            .await?;
        // Take the higher of the IPv4 and IPv6 counts of used addresses. The counts can differ if
        // the vSwitch became dual-stack later, because older pods still have only one address.
        let bound = row.counts.iter().map(|family| &family.bound);
        let used = bound.filter_map(|text| text.parse::<u64>().ok()).max();
        let used = used.unwrap_or_default();
        let outside = row.outside.unwrap_or_default();
        // The servers warn if fencing `overlay` cannot move a vSwitch's addresses. A range that is
        // set aside for outside hosts has that mode only as a default, so nothing is wrong with it.
        let is_for_outside = self.outside.is_announced() && row.auto_assign == Some(false);
        let warnings = if is_for_outside && self.fencing.is_empty() {
            Vec::new()
        } else {
            row.warnings
        };
        let row = Row {
            settings: json!({
                "zone": row.zone, "cloudID": row.cloud_id, "cidr": row.ipv4_cidr, "ipv6Cidr": row.ipv6_cidr,
                "gateway": row.ipv4_gateway, "ipv6Gateway": row.ipv6_gateway, "exclude": row.exclusions,
                "cooling": format!("{}ms", row.cooling_ms), "fencing": row.fencing, "namespaces": row.namespaces,
                "autoAssign": row.auto_assign,
            }),
            status: json!({"zone": row.zone, "cidr": row.ipv4_cidr, "ipv6Cidr": row.ipv6_cidr, "used": used.to_string(), "free": row.available}),
            is_used: used > 0,
            warnings,
            unservable: None,
        };
        Ok(self.outside.describe(row, &outside, at.status))
    }

    async fn put(&self, at: &Target<'_>, before: Option<&Row>) -> Result<(), Problem> {
        let request = self.to_create(at)?;
        let Some(before) = before else {
            return self.create(at, request).await;
        };
        for (field, declared) in [
            ("zone", self.zone.as_str()),
            ("cloudID", self.cloud_id.trim()),
        ] {
            let found = &before.settings[field];
            if found != declared && !(field == "zone" && self.takes_zone_from_cloud()) {
                let message = format!(
                    "a vSwitch with this name already exists in Berth with {field} {found}, which cannot be changed; \
                     re-create this object with that {field}, or with another name"
                );
                return Err(Problem::new(ProblemKind::Conflict, message));
            }
        }
        if !at.is_owner {
            self.check_exclusions(&before.settings)?;
        }
        self.set_namespaces(at).await?;
        at.berth.set_vswitch(self.to_set(at, request)).await?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let change = at.change();
        let name = self.name(at);
        let request = DeleteVSwitchRequest { change, name };
        at.berth.delete_vswitch(request).await.map(drop)
    }
}

impl VSwitch {
    /// Returns true if the vSwitch's zone should be taken from the cloud, because the spec has a
    /// cloud id but names no zone. The API server fills in "default" for an omitted zone, and no
    /// cloud has a zone with that name.
    fn takes_zone_from_cloud(&self) -> bool {
        !self.cloud_id.is_empty() && matches!(self.zone.as_str(), "" | "default")
    }

    /// Creates the vSwitch. If Berth was installed with Helm, a vSwitch with neither a cloud id nor
    /// a fencing mode gets the mode `overlay`. That default is not written into the object, so an
    /// upgrade never changes an existing vSwitch.
    async fn create(
        &self,
        at: &Target<'_>,
        mut request: CreateVSwitchRequest,
    ) -> Result<(), Problem> {
        if at.has_chart && self.fencing.is_empty() && self.cloud_id.is_empty() {
            request.fencing = Fencing::Overlay.into();
        }
        at.berth.create_vswitch(request).await?;
        self.set_namespaces(at).await
    }

    async fn set_namespaces(&self, at: &Target<'_>) -> Result<(), Problem> {
        if let Some(namespaces) = self.namespaces.clone() {
            let change = at.change();
            let vswitch = self.name(at);
            at.berth
                .set_namespaces(SetNamespacesRequest {
                    change,
                    vswitch,
                    namespaces,
                })
                .await?;
        }
        Ok(())
    }

    /// Checks that this object can take over an existing vSwitch without dropping any of its
    /// excluded addresses. Returns a conflict otherwise. The object's author may not know about the
    /// exclusions, and other hosts may be using those addresses.
    fn check_exclusions(&self, settings: &Value) -> Result<(), Problem> {
        let Some(declared) = &self.exclude else {
            return Ok(());
        };
        let kept = merge(
            [
                ranges("exclude", declared)?,
                self.excluded_by_rule(settings),
            ]
            .concat(),
        );
        let is_kept = |range: &AddressRange| {
            kept.iter().any(|kept_range| {
                kept_range.contains(range.first) && kept_range.contains(range.last)
            })
        };
        let is_lost = |text: &&str| !parse::ranges(text).iter().flatten().all(is_kept);
        let Some(lost) = texts(&settings["exclude"]).find(is_lost) else {
            return Ok(());
        };
        let message = format!(
            "the existing vSwitch excludes {lost}, but this object does not; add it to spec.exclude, \
             or run `berthctl vswitch set NAME --remove-exclude {lost}`"
        );
        Err(Problem::new(ProblemKind::Conflict, message))
    }

    /// Returns the addresses that Berth excludes automatically, such as the gateway and those that
    /// the cloud reserves. The servers list them together with the configured exclusions.
    fn excluded_by_rule(&self, settings: &Value) -> Vec<AddressRange> {
        let kind = if self.cloud_id.is_empty() {
            NetworkKind::Routed
        } else {
            NetworkKind::Vpc
        };
        let of_family = |[cidr, gateway]: [&str; 2]| {
            let cidr = parse::network(settings[cidr].as_str()?).ok()?;
            let gateway = parse::address(settings[gateway].as_str()?).ok();
            let subnet = Subnet { cidr, gateway };
            Some(
                subnet
                    .excluded_by_rule(kind)
                    .into_iter()
                    .chain(subnet.reserved_by_cloud(kind)),
            )
        };
        let families = [["cidr", "gateway"], ["ipv6Cidr", "ipv6Gateway"]];
        families
            .into_iter()
            .filter_map(of_family)
            .flatten()
            .collect()
    }

    fn to_create(&self, at: &Target) -> Result<CreateVSwitchRequest, Problem> {
        let network_kind = if self.cloud_id.is_empty() {
            v1::NetworkKind::Routed
        } else {
            v1::NetworkKind::Vpc
        };
        Ok(CreateVSwitchRequest {
            change: at.change(),
            name: self.name(at),
            zone: if self.takes_zone_from_cloud() {
                String::new()
            } else {
                self.zone.clone()
            },
            ipv4_cidr: self.cidr.clone(),
            ipv6_cidr: self.ipv6_cidr.clone(),
            ipv4_gateway: self.gateway.clone(),
            ipv6_gateway: self.ipv6_gateway.clone(),
            exclusions: self.exclude.clone().unwrap_or_default(),
            // Send an explicit cooling period of zero as 1 ms, because the API treats 0 as "use the
            // default".
            cooling_ms: milliseconds("cooling", self.cooling.as_deref())?
                .max(self.cooling.is_some().into()),
            network_kind: network_kind.into(),
            cloud_id: self.cloud_id.clone(),
            fencing: self.fencing.to_lowercase(),
            outside: self.outside.message(at.status),
            auto_assign: self.auto_assign,
            namespaces: self.namespaces.clone().unwrap_or_default(),
        })
    }

    fn to_set(&self, at: &Target, whole: CreateVSwitchRequest) -> SetVSwitchRequest {
        let absent = [
            ("ipv4_cidr", self.cidr.is_empty()),
            ("ipv6_cidr", self.ipv6_cidr.is_empty()),
            ("ipv4_gateway", self.gateway.is_empty()),
            ("ipv6_gateway", self.ipv6_gateway.is_empty()),
            ("exclusions", self.exclude.is_none()),
            ("cooling_ms", self.cooling.is_none()),
            ("fencing", self.fencing.is_empty()),
            ("auto_assign", self.auto_assign.is_none()),
        ];
        let present = absent.into_iter().filter(|(_, is_absent)| !is_absent);
        let paths = present
            .map(|(path, _)| path.to_owned())
            .chain(self.outside.paths(at.status))
            .collect();
        SetVSwitchRequest {
            change: whole.change,
            name: whole.name,
            ipv4_cidr: whole.ipv4_cidr,
            ipv6_cidr: whole.ipv6_cidr,
            ipv4_gateway: whole.ipv4_gateway,
            ipv6_gateway: whole.ipv6_gateway,
            exclusions: whole.exclusions,
            cooling_ms: whole.cooling_ms,
            fencing: whole.fencing,
            outside: whole.outside,
            auto_assign: whole.auto_assign,
            update_mask: Some(FieldMask { paths }),
            ..SetVSwitchRequest::default()
        }
    }
}
