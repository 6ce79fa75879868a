//! Handles the `VSwitch` fields that control masquerading and announcing the subnet to the outside
//! network. This module does no I/O.
//!
//! If the object has never set a field, the ledger keeps its own value for it. If the object set a
//! field and no longer does, the field is reset to its default. Otherwise a subnet would stay
//! exposed to the outside after a `helm rollback`. To tell these cases apart, the object's status
//! records which fields it has set.

use berth_proto::v1::{self, Announce};
use serde::Deserialize;
use serde_json::{Value, json};

use super::spec::{Row, texts};

const MANAGED: &str = "managed";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Outside {
    masquerade: Option<bool>,
    masquerade_exempt: Option<Vec<String>>,
    announce: Option<String>,
    interface: Option<String>,
    routers: Option<Vec<String>>,
}

impl Outside {
    /// Returns each field's name, its path in an update mask, and whether the object sets it.
    fn fields(&self) -> [(&'static str, &'static str, bool); 5] {
        let has_exempt = self.masquerade_exempt.is_some();
        [
            ("masquerade", "masquerade", self.masquerade.is_some()),
            ("masqueradeExempt", "masquerade_exempt", has_exempt),
            ("announce", "announce", self.announce.is_some()),
            ("interface", "interface", self.interface.is_some()),
            ("routers", "routers", self.routers.is_some()),
        ]
    }

    /// Returns true if the object asks the nodes to announce the subnet.
    pub fn is_announced(&self) -> bool {
        parse_announce(self.announce.as_deref()) != Announce::None
    }

    /// Returns the update mask paths of the fields that the object sets now, or has set before
    /// according to `status`.
    pub fn paths(&self, status: &Value) -> Vec<String> {
        let fields = self.fields().into_iter();
        fields
            .filter(|(name, _, is_set)| *is_set || is_managed(status, name))
            .map(|(_, path, _)| format!("outside.{path}"))
            .collect()
    }

    /// Converts the fields into the API message. Returns `None` if the object neither sets any of
    /// them now nor has set them before. The ledger then keeps its current values.
    pub fn message(&self, status: &Value) -> Option<v1::Outside> {
        let text = |field: &Option<String>| field.as_deref().unwrap_or_default().trim().to_owned();
        (!self.paths(status).is_empty()).then(|| v1::Outside {
            masquerade: self.masquerade,
            masquerade_exempt: self.masquerade_exempt.clone().unwrap_or_default(),
            announce: text(&self.announce).to_lowercase(),
            interface: text(&self.interface),
            routers: self.routers.clone().unwrap_or_default(),
        })
    }

    /// Adds the ledger's current values of these fields (`found`) to `row`. It also lists the
    /// fields that the object sets in `row.status`. A field that was removed from the spec stays on
    /// that list until it has been reset to its default in the ledger.
    pub fn describe(&self, mut row: Row, found: &v1::Outside, status: &Value) -> Row {
        let found = settings(found);
        let defaults = settings(&v1::Outside::default());
        let mut managed = Vec::new();
        for (name, _, is_set) in self.fields() {
            row.settings[name] = found[name].clone();
            if is_set || (is_managed(status, name) && found[name] != defaults[name]) {
                managed.push(name);
            }
        }
        row.status["announce"] = found["announce"].clone();
        if !managed.is_empty() {
            row.status[MANAGED] = managed.into();
        }
        row
    }
}

/// Returns true if the spec announces its subnet to the outside network. The controller creates
/// such vSwitches last. If one were created first, it would briefly be the only vSwitch, and
/// ordinary pods would get addresses from it.
pub fn is_announced(spec: &Value) -> bool {
    parse_announce(spec["announce"].as_str()) != Announce::None
}

/// Parses a spec's field `announce`, in any letter case. A missing or blank field means `none`.
fn parse_announce(text: Option<&str>) -> Announce {
    match text.unwrap_or_default().trim() {
        "" => Announce::None,
        text => Announce::from(text.to_ascii_lowercase().as_str()),
    }
}

fn is_managed(status: &Value, field: &str) -> bool {
    texts(&status[MANAGED]).any(|name| name == field)
}

fn settings(outside: &v1::Outside) -> Value {
    let announce = match outside.announce.as_str() {
        "" => Announce::None.as_str(),
        way => way,
    };
    json!({
        "masquerade": outside.masquerade, "masqueradeExempt": outside.masquerade_exempt, "announce": announce,
        "interface": outside.interface, "routers": outside.routers,
    })
}
