//! The ConfigMap `berth-members`: which servers the Berth cluster needs. It is readable while no server answers, also by the chart's
//! admission policy.

use std::collections::BTreeSet;

use berth_proto::v1::Member;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;

use crate::failure::{FORBIDDEN, Failure, within};

const CONFIG_MAP: &str = "berth-members";

/// The members by their pods' names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    pub voters: BTreeSet<String>,
    pub learners: BTreeSet<String>,
    /// The uid of the claim in which the cluster is to be created. None once a leader has answered.
    pub bootstrap_claim: Option<String>,
}

impl Members {
    /// The members in a leader's answer. An initial member that never started has no name, and needs no pod.
    pub fn listed(members: &[Member]) -> Self {
        let names = |role: &str| {
            let found = members
                .iter()
                .filter(|one| one.role == role && !one.name.is_empty());
            found.map(|one| one.name.clone()).collect()
        };
        Self {
            voters: names("voter"),
            learners: names("learner"),
            bootstrap_claim: None,
        }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.voters.contains(name) || self.learners.contains(name)
    }

    /// The smallest size of the StatefulSet that runs every member.
    pub fn min_replicas(&self) -> usize {
        let ordinal = |name: &String| name.strip_prefix("berth-")?.parse::<usize>().ok();
        let highest = self.voters.union(&self.learners).filter_map(ordinal).max();
        highest.unwrap_or(0) + 1
    }
}

/// The ConfigMap as it was read.
pub struct Record(ConfigMap);

impl Record {
    /// A role that was written for an earlier release cannot read the record, and has none.
    pub async fn read(maps: &Api<ConfigMap>) -> Result<Self, Failure> {
        match within(maps.get_opt(CONFIG_MAP)).await {
            Err(failure) if failure.is(FORBIDDEN) => Ok(Self(ConfigMap::default())),
            found => Ok(Self(found?.unwrap_or_default())),
        }
    }

    pub fn members(&self) -> Members {
        let words = |key: &str| {
            let text = self.0.data.as_ref().and_then(|data| data.get(key));
            text.into_iter()
                .flat_map(|text| text.split_whitespace())
                .map(str::to_owned)
        };
        Members {
            voters: words("voters").collect(),
            learners: words("learners").collect(),
            bootstrap_claim: words("bootstrapClaim").next(),
        }
    }

    /// Fails if the ConfigMap has changed since it was read, so two operators never choose two first servers.
    pub async fn write(self, maps: &Api<ConfigMap>, members: &Members) -> Result<(), Failure> {
        let joined = |names: &BTreeSet<String>| Vec::from_iter(names.iter().cloned()).join(" ");
        let data = [
            ("voters", joined(&members.voters)),
            ("learners", joined(&members.learners)),
            ("minReplicas", members.min_replicas().to_string()),
            (
                "bootstrapClaim",
                members.bootstrap_claim.clone().unwrap_or_default(),
            ),
        ];
        let mut map = self.0;
        map.data = Some(data.map(|(key, value)| (key.to_owned(), value)).into());
        let parameters = PostParams::default();
        match map.metadata.name.replace(CONFIG_MAP.to_owned()) {
            Some(_) => within(maps.replace(CONFIG_MAP, &parameters, &map)).await?,
            None => within(maps.create(&parameters, &map)).await?,
        };
        Ok(())
    }
}
