//! The data types that all layers of this crate share. This module does no I/O.

pub mod attachment;
pub mod cluster;
pub mod egress_claim;
pub mod encoded;
pub mod error;
pub mod kernel_feature;
pub mod outside;
pub mod records;
pub mod settings;
