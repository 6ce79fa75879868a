//! Kubernetes' copy of the claims and settings: its stored form, and the ledger that is rebuilt from it.

mod rebuilt;
mod stored;
mod world;
