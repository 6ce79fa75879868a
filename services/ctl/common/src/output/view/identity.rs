//! Displays a client's identity, and which of its certificates are revoked.

use berth_proto::v1;

use super::{Item, moment};

impl Item for v1::CallerIdentity {
    const HEADER: &'static [&'static str] = &["NAME", "REVOKED", "SERIAL IN USE", "EXPIRES"];
    const NONE: &'static str =
        "no certificates are revoked, and no node has connected with a certificate";

    fn rows(&self) -> Vec<Vec<String>> {
        let mut revoked = Vec::from_iter(self.revoked.then(|| "all".to_owned()));
        revoked.extend(self.revoked_serials.iter().cloned());
        if self.revoked_before_wall_ms > 0 {
            revoked.push(format!(
                "older than {}",
                moment(self.revoked_before_wall_ms)
            ));
        }
        if revoked.is_empty() {
            revoked.push("none".to_owned());
        }
        vec![vec![
            self.name.clone(),
            revoked.join(", "),
            self.serial.clone(),
            moment(self.expires_wall_ms),
        ]]
    }
}
