//! Finds the subnets and gateways that a sheet mentions outside its table: in title rows, or in the
//! name of the sheet or file.

use std::collections::VecDeque;
use std::net::IpAddr;

use berth_address::{AddressRange, parse};
use ipnet::IpNet;

/// How many subnets, and how many gateways, we remember from a sheet's titles. Only the most recent
/// ones are kept, because each row searches all of them.
const KEPT_MAX: usize = 64;
const BEFORE_LENGTH: [&str; 6] = ["/", "mask", "netmask", "length", "prefix", "cidr"];
const BEFORE_GATEWAY: [&str; 3] = ["gateway", "gw", "router"];

#[derive(Default)]
pub(super) struct Titles {
    subnets: VecDeque<IpNet>,
    gateways: VecDeque<IpAddr>,
    /// The most recent address that has no mask yet. The mask may follow in a later cell or row.
    pending: Option<IpAddr>,
}

fn keep<T>(latest: &mut VecDeque<T>, value: T) {
    latest.push_front(value);
    latest.truncate(KEPT_MAX);
}

impl Titles {
    /// Records the subnets and gateways that appear in `text`. Returns true if `text` looks like a
    /// title: it has at least one subnet or gateway, and no other address.
    pub fn read(&mut self, text: &str) -> bool {
        let text = text.to_lowercase().replace('/', " / ");
        let words = text
            .split(|c: char| !c.is_ascii_alphanumeric() && !"./:".contains(c))
            .flat_map(|word| {
                let is_ipv6 = word.matches(':').count() > 1;
                word.split(move |c| c == ':' && !is_ipv6)
            })
            .map(|word| word.trim_matches('.'))
            .filter(|word| !["", "ip", "address"].contains(word));
        let mut addresses = 0;
        let mut explained = 0;
        let mut previous = "";
        for word in words {
            if word.starts_with("255.")
                || BEFORE_LENGTH.contains(&previous) && word.parse::<u8>().is_ok()
            {
                let subnet = self
                    .pending
                    .and_then(|first| parse::network(&format!("{first}/{word}")).ok());
                if let Some(subnet) = subnet.filter(|subnet| subnet.trunc() == *subnet) {
                    keep(&mut self.subnets, subnet);
                    self.pending = None;
                    explained += 1;
                }
            } else if let Ok(address) = word.parse() {
                addresses += 1;
                if BEFORE_GATEWAY.contains(&previous) {
                    keep(&mut self.gateways, address);
                    explained += 1;
                } else {
                    self.pending = Some(address);
                }
            }
            previous = word;
        }
        explained > 0 && explained >= addresses
    }

    /// Records the subnet in the name of a file or sheet. Such names cannot contain a slash, so
    /// forms such as `10.1.0.0_24` are accepted.
    pub fn read_name(&mut self, name: &str) {
        self.pending = None;
        self.read(&name.replace(['_', '-', ' '], "/"));
        self.pending = None;
    }

    pub fn latest(&self) -> Option<IpNet> {
        self.subnets.front().copied()
    }

    /// Returns the smallest subnet from the titles that contains `range`.
    pub fn around(&self, range: AddressRange) -> Option<IpNet> {
        let all = self.subnets.iter().copied();
        all.filter(|subnet| subnet.contains(&range.first) && subnet.contains(&range.last))
            .max_by_key(IpNet::prefix_len)
    }

    /// Returns the gateway that the sheet's titles give for `subnet`, or an empty string if there
    /// is none.
    pub fn gateway(&self, subnet: IpNet) -> String {
        let found = self
            .gateways
            .iter()
            .find(|gateway| subnet.contains(*gateway));
        found.map(ToString::to_string).unwrap_or_default()
    }
}
