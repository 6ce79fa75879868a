//! Addresses that nodes announce by ARP and ND.
