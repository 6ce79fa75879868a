//! Converts Namespaces into reports. The servers need their labels, because selectors can match
//! pods by namespace. The servers also need each namespace's UID, so that a new namespace does not
//! inherit the egress claims of a deleted one with the same name.

use berth_proto::v1::NamespaceFact;
use berth_proto::v1::facts_report::Report;
use serde::Deserialize;

use super::{Metadata, Name, Object};

/// The fields that Berth uses from a `v1` Namespace.
#[derive(Clone, Debug, Deserialize)]
pub struct Namespace {
    metadata: Metadata,
}

impl Object for Namespace {
    const KIND: &str = "namespaces";
    const TYPE: (&str, &str) = ("v1", "Namespace");
    const PATH: &str = "/api/v1/namespaces";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn fact(self) -> Report {
        Report::Namespace(NamespaceFact {
            name: self.metadata.name,
            labels: self.metadata.labels,
            gone: false,
            uid: self.metadata.uid,
        })
    }

    fn gone(name: Name, _: String) -> Report {
        Report::Namespace(NamespaceFact {
            name: name.name,
            gone: true,
            ..NamespaceFact::default()
        })
    }
}
