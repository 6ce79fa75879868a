//! Checks that a vSwitch can assign the addresses that a caller requests. The ledger checks this
//! again, but the error here is more helpful, because it names the caller's field and the valid
//! CIDRs.

use berth_domain::row::VSwitch;
use berthd_replica::failure::Failure;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of vSwitches that an error message lists, to keep the message readable.
const CIDRS_NAMED_MAX: usize = 8;

/// Fails if an address is outside all of these vSwitches, or is excluded in its vSwitch. The error
/// names `field` as the source of the address.
pub fn check<'a>(
    field: &'static str,
    addresses: &[IpAddr],
    vswitches: impl Iterator<Item = &'a Arc<VSwitch>> + Clone,
) -> Result<(), Failure> {
    for address in addresses.iter().copied() {
        let refused = |reason: String| Failure::OutOfRange {
            field,
            address,
            reason,
        };
        match vswitches.clone().find(|row| row.contains(address)) {
            None => return Err(refused(outside(vswitches))),
            Some(row) if row.excludes(address) => {
                let name = &row.name;
                let cidrs = cidrs(row);
                return Err(refused(match row.reservation_of(address) {
                    Some(reservation) => format!(
                        "is {} in vSwitch {name}: request another address, or with the owner's consent run `berthctl reservation delete {}`",
                        reservation.purpose(),
                        reservation.range
                    ),
                    None => format!(
                        "is excluded in vSwitch {name} ({cidrs}): request another address, or let Berth choose one"
                    ),
                }));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

fn outside<'a>(vswitches: impl Iterator<Item = &'a Arc<VSwitch>> + Clone) -> String {
    let count = vswitches.clone().count();
    let mut named: Vec<String> = vswitches
        .take(CIDRS_NAMED_MAX)
        .map(|row| format!("{} {}", row.name, cidrs(row)))
        .collect();
    if count > CIDRS_NAMED_MAX {
        named.push(format!("{} more", count - CIDRS_NAMED_MAX));
    }
    match (count, named.join(", ")) {
        (0, _) => {
            "cannot be assigned, because no vSwitch exists; create one with `berthctl vswitch create`".into()
        }
        (1, named) => format!("lies outside vSwitch {named}"),
        (_, named) => format!("lies outside every vSwitch: {named}"),
    }
}

fn cidrs(row: &VSwitch) -> String {
    let subnets = [row.ipv4, row.ipv6].into_iter().flatten();
    let cidrs: Vec<String> = subnets.map(|subnet| subnet.cidr.to_string()).collect();
    cidrs.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::Ledger;
    use berth_domain::command::Header;
    use berth_domain::id::ClusterId;
    use berthd_replica::samples::{create_vswitch, ip};

    fn ledger(vswitches: usize) -> Ledger {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        for number in 0..vswitches {
            let (name, cidr) = (format!("v{number}"), format!("10.0.{number}.0/24"));
            let create = create_vswitch(&name, &cidr, 1_000);
            let header = Header {
                ledger_time_ms: 0,
                wall_time_ms: 0,
            };
            let answers = ledger.apply(&header, vec![create]).answers;
            assert!(answers[0].result.is_ok());
        }
        ledger
    }

    fn refused(vswitches: usize, address: &str) -> String {
        let ledger = ledger(vswitches);
        let rows: Vec<_> = ledger.vswitches().collect();
        match check("requested_addresses", &[ip(address)], rows.iter().copied()) {
            Ok(()) => String::new(),
            Err(failure) => failure.to_string(),
        }
    }

    /// Promise: what lies outside is refused with field and CIDRs, a few of many; what a vSwitch gives out is not.
    #[test]
    fn the_limit_is_named() {
        assert_eq!(refused(2, "10.0.1.9"), "");
        let one = refused(1, "10.9.9.9");
        assert_eq!(
            one,
            "requested_addresses: 10.9.9.9 lies outside vSwitch v0 10.0.0.0/24"
        );
        let two = refused(2, "10.9.9.9");
        assert!(
            two.ends_with("every vSwitch: v0 10.0.0.0/24, v1 10.0.1.0/24"),
            "{two}"
        );
        let many = refused(11, "10.99.9.9");
        assert!(
            many.contains("v7 10.0.7.0/24, 3 more") && !many.contains("v8"),
            "{many}"
        );
        assert!(refused(0, "10.9.9.9").contains("vswitch create"));
        let excluded = refused(2, "10.0.1.0");
        assert!(
            excluded.contains("excluded in vSwitch v1 (10.0.1.0/24)"),
            "{excluded}"
        );
    }
}
