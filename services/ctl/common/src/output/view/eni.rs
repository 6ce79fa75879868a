//! Displays the ENIs (elastic network interfaces) that Berth has created or is about to create.

use berth_proto::v1;

use super::Item;
use crate::output::table;

impl Item for v1::Eni {
    const HEADER: &'static [&'static str] = &[
        "ENI",
        "NODE",
        "VSWITCH",
        "KIND",
        "STATE",
        "PRIMARY",
        "ADDRESSES",
        "BOUND",
    ];
    const NONE: &'static str =
        "no ENIs; Berth creates them when a node in a node pool needs addresses";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.id.clone(),
            self.node.clone(),
            self.vswitch.clone(),
            self.kind.clone(),
            state(self),
            self.primary.clone(),
            self.addresses.len().to_string(),
            self.bound.to_string(),
        ]]
    }

    fn in_full(&self) -> String {
        table::fields(&[
            ("ENI", self.id.clone()),
            ("number", self.number.to_string()),
            ("MAC", self.mac.clone()),
            ("node", self.node.clone()),
            ("vSwitch", self.vswitch.clone()),
            ("kind", self.kind.clone()),
            ("state", state(self)),
            ("security groups", self.security_groups.join(", ")),
            ("primary", self.primary.clone()),
            ("addresses", self.addresses.join(", ")),
            ("bound", self.bound.to_string()),
        ])
    }
}

/// Formats the ENI's state. If the ENI has a problem, the first sentence of the problem's
/// description is appended. `berthctl check` shows the full description.
fn state(eni: &v1::Eni) -> String {
    match eni
        .trouble
        .as_ref()
        .and_then(|trouble| trouble.split(". ").next())
    {
        Some(trouble) => format!("{}, but {trouble}", eni.state),
        None => eni.state.clone(),
    }
}
