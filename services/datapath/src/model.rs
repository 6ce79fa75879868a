//! The values that all layers share. Pure.

pub mod attachment;
pub mod cluster;
pub mod egress_ip;
pub mod encoded;
pub mod error;
pub mod outside;
pub mod records;
pub mod settings;
