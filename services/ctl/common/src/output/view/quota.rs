//! Displays a namespace's address quota, and how much of it is used.

use berth_proto::v1;

use super::Item;

impl Item for v1::Quota {
    const HEADER: &'static [&'static str] =
        &["NAMESPACE", "USED", "LIMIT", "STATIC USED", "STATIC LIMIT"];
    const NONE: &'static str =
        "no quotas; set one with `berthctl quota set NAMESPACE --addresses COUNT`";

    fn rows(&self) -> Vec<Vec<String>> {
        let limit = |limit: Option<u32>| limit.map_or("none".to_owned(), |count| count.to_string());
        vec![vec![
            format!("{}/{}", self.cluster, self.namespace),
            self.used_addresses.to_string(),
            limit(self.addresses),
            self.used_static_addresses.to_string(),
            limit(self.static_addresses),
        ]]
    }
}
