//! Decides which ENIs are this cluster's. Clusters from one template share their id, so the tag also has the ledger's uid.

use super::{CloudState, Effect};
use crate::term::CloudErrors;
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni, Tags};
use berth_domain::command::NoteCloud;
use berth_domain::id::{ClusterId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

// === impl CloudState ===

impl CloudState {
    /// The uid is a hash of the history, which has this cluster's own times and request ids once there is a vSwitch.
    pub(super) fn identify(&self, out: &mut Vec<Effect>) {
        if self.cluster_row.uid == 0 && !self.vswitches.is_empty() {
            self.note(NoteCloud::Identify, out);
        }
    }

    /// Ids from before restores count too.
    fn ids(&self) -> impl Iterator<Item = &ClusterId> {
        self.formers.iter().chain([&self.cluster])
    }

    /// Every value that the tag of this cluster's ENIs may have.
    pub(super) fn owners(&self) -> BTreeSet<String> {
        self.ids()
            .flat_map(|id| [id.to_string(), self.cluster_row.cloud_owner(id)])
            .chain(self.audits.other_owners.iter().cloned())
            .collect()
    }

    /// The cluster's tag, and those of the node's pool.
    pub(super) fn all_tags(&self, node: NodeId) -> Tags {
        let mut tags = tags_of_cluster(&self.cluster_row.cloud_owner(&self.cluster));
        tags.extend(self.tags(node));
        tags
    }

    /// Whether its tag has one of this cluster's ids, or its uid, or is an earlier installation's. That is enough for an ENI in the ledger.
    pub(super) fn has_our_tag(&self, eni: &Eni) -> bool {
        let Some(tag) = eni.tags.get(TAG_CLUSTER) else {
            return false;
        };
        let mut rests = self.ids().filter_map(|id| tag.strip_prefix(id.as_str()));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
            || tag.ends_with(&format!(".{:016x}", self.cluster_row.uid))
            || self.audits.other_owners.contains(tag)
    }

    pub(super) fn has_our_uid(&self, eni: &Eni) -> bool {
        let is_owner =
            |id: &ClusterId| eni.tags.get(TAG_CLUSTER) == Some(&self.cluster_row.cloud_owner(id));
        self.cluster_row.uid != 0 && self.ids().any(is_owner)
    }

    /// Whether its tag is this cluster's id alone, as older releases wrote it.
    pub(super) fn has_bare_id(&self, eni: &Eni) -> bool {
        let tag = eni.tags.get(TAG_CLUSTER).map(String::as_str);
        self.ids().any(|id| tag == Some(id.as_str()))
    }

    fn is_in_a_vswitch(&self, eni: &Eni) -> bool {
        self.vswitches.values().any(|id| *id == eni.vswitch)
    }

    fn is_on_a_node(&self, eni: &Eni) -> bool {
        let on = eni.attachment.as_ref().map(|on| on.instance.as_str());
        self.nodes
            .values()
            .any(|node| on == Some(node.identity.as_str()))
    }

    /// Whether an ENI without a row is this cluster's. A bare id proves that only for one that is, or was seen, on a node of ours.
    pub(super) fn is_of_cluster(&self, eni: &Eni) -> bool {
        self.has_our_uid(eni)
            || self.has_bare_id(eni)
                && (self.audits.is_orphan(&eni.id)
                    || self.is_on_a_node(eni)
                    || self.is_being_made(eni))
    }

    /// Whether an ENI may be this cluster's, by its tag and its place.
    pub(super) fn may_be_ours(&self, eni: &Eni) -> bool {
        self.has_our_tag(eni) && (self.is_in_a_vswitch(eni) || self.is_on_a_node(eni))
    }

    /// Whether an ENI lacks its row only because a list lags, or a job has not reported yet. The addresses of any other are withheld.
    pub(super) fn is_in_passing(&self, eni: &Eni) -> bool {
        let is_current =
            || eni.tags.get(TAG_CLUSTER) == Some(&self.cluster_row.cloud_owner(&self.cluster));
        self.has_our_tag(eni)
            && (self.is_being_made(eni)
                || self.audits.is_forgotten(eni)
                || is_current() && !self.audits.is_orphan(&eni.id))
    }

    /// Lets the audits ask for the tags of earlier installations too, because the cloud finds a tag only by its whole value. Their id may be
    /// any: then an unknown ENI on our nodes and in our vSwitches shows it.
    pub(super) fn learn_owners(&mut self, enis: &[Eni]) {
        let is_unknown = |eni: &Eni| {
            let mut ids = self.enis.values().filter_map(|row| row.id.as_ref());
            ids.all(|id| id.as_str() != eni.id.as_str())
        };
        let owners: Vec<String> = enis
            .iter()
            .filter(|eni| {
                eni.tags.contains_key(TAG_CLUSTER)
                    && !self.has_our_uid(eni)
                    && !self.has_bare_id(eni)
            })
            .filter(|eni| {
                self.may_be_ours(eni)
                    || self.is_in_a_vswitch(eni) && self.is_on_a_node(eni) && is_unknown(eni)
            })
            .filter_map(|eni| eni.tags.get(TAG_CLUSTER).cloned())
            .collect();
        for owner in owners {
            if self.audits.other_owners.insert(owner) {
                self.audits.hasten(0);
            }
        }
    }

    /// Keeps the addresses of ENIs without a row from new pods and claims, without waiting for the next survey.
    pub(super) fn withhold_unknown(
        &mut self,
        shown: &[Eni],
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let orphans = shown.iter().filter(|eni| self.audits.is_orphan(&eni.id));
        let mut by_vswitch: BTreeMap<_, Vec<Eni>> = BTreeMap::new();
        for eni in orphans.chain(&self.audits.unowned) {
            by_vswitch
                .entry(eni.vswitch.clone())
                .or_default()
                .push(eni.clone());
        }
        for (vswitch, enis) in by_vswitch {
            self.note_foreign(&vswitch, &enis, troubles, out);
        }
    }

    /// The ENIs that have rows.
    pub(super) fn known_ids(&self) -> BTreeSet<&str> {
        self.enis
            .values()
            .filter_map(|row| Some(row.id.as_ref()?.as_str()))
            .collect()
    }
}
