//! Parses one entry of the static list of members, which is given as a table in the configuration
//! file or as a flag.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// One initial member of a new cluster. As a flag, it is written `name=…,client=…,peer=…[,id=…]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberOption {
    pub name: String,
    /// The endpoint at which clients reach this member.
    pub client: String,
    /// The endpoint at which other replicas reach this member.
    pub peer: String,
    /// The member's id. It defaults to the member's position in the list, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
}

const FORM: &str = "expected name=berth-1,client=http://host:7400,peer=http://host:7401[,id=1]";

// === impl MemberOption ===

impl FromStr for MemberOption {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut member = Self::default();
        for part in text.split(',') {
            let (key, value) = part
                .split_once('=')
                .ok_or_else(|| format!("{part:?} is not KEY=VALUE; {FORM}"))?;
            let value = value.trim();
            match key.trim() {
                "name" => member.name = value.into(),
                "client" => member.client = value.into(),
                "peer" => member.peer = value.into(),
                "id" => {
                    let id = value
                        .parse()
                        .map_err(|_| format!("the member's id {value:?} is not a number"))?;
                    member.id = Some(id);
                }
                other => return Err(format!("unknown key {other:?}; {FORM}")),
            }
        }
        for (key, value) in [
            ("name", &member.name),
            ("client", &member.client),
            ("peer", &member.peer),
        ] {
            if value.is_empty() {
                return Err(format!("{key} is missing; {FORM}"));
            }
        }
        Ok(member)
    }
}
