//! Addresses that nodes announce to real routers by BGP.
