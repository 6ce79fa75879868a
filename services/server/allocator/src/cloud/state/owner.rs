//! Decides which ENIs belong to this cluster, based on their cluster tag. Clusters that are
//! installed from the same template share their ID, so the tag also contains the ledger's unique ID
//! (uid).

use super::{CloudState, Effect};
use crate::term::CloudErrors;
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni, Tags};
use berth_domain::command::NoteCloud;
use berth_domain::id::{ClusterId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

// === impl CloudState ===

impl CloudState {
    /// Proposes to give the ledger its unique ID (uid), if it has none yet. The uid is a hash of
    /// the ledger's history, so that history must first differ from every other cluster's. This
    /// method therefore waits until the first vSwitch exists. By then, the history contains
    /// timestamps and request IDs that are unique to this cluster.
    pub(super) fn identify(&self, out: &mut Vec<Effect>) {
        if self.cluster_row.uid == 0 && !self.vswitches.is_empty() {
            self.propose_note(NoteCloud::Identify, out);
        }
    }

    /// Returns this cluster's current ID, and the IDs that it had before it was restored from
    /// backups.
    fn ids(&self) -> impl Iterator<Item = &ClusterId> {
        self.formers.iter().chain([&self.cluster])
    }

    /// Returns every value that the cluster tag may have on this cluster's ENIs.
    pub(super) fn owners(&self) -> BTreeSet<String> {
        self.ids()
            .flat_map(|id| [id.to_string(), self.cluster_row.cloud_owner(id)])
            .chain(self.audits.other_owners.iter().cloned())
            .collect()
    }

    /// Returns all tags that the node's ENIs must have: the cluster tag, and the tags of the node's
    /// pool.
    pub(super) fn all_tags(&self, node: NodeId) -> Tags {
        let mut tags = tags_of_cluster(&self.cluster_row.cloud_owner(&self.cluster));
        tags.extend(self.tags(node));
        tags
    }

    /// Returns true if the ENI's cluster tag matches this cluster. The tag matches if it is a
    /// current or former cluster ID, alone or followed by a dot and a suffix. It also matches if it
    /// ends with a dot and the ledger's unique ID, or if it is known to come from an earlier
    /// installation. For an ENI that is in the ledger, this is sufficient proof of ownership.
    pub(super) fn has_our_tag(&self, eni: &Eni) -> bool {
        self.are_our_tags(&eni.tags)
    }

    pub(super) fn are_our_tags(&self, tags: &Tags) -> bool {
        let Some(tag) = tags.get(TAG_CLUSTER) else {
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

    /// Returns true if the ENI's cluster tag has the old format: just the cluster ID, without the
    /// ledger's unique ID.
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

    /// Decides whether an ENI that is missing from the ledger belongs to this cluster. A tag with
    /// the ledger's unique ID proves that it does. A tag with only the cluster ID needs more
    /// evidence: the ENI must have been seen on one of our nodes, or created by one of our jobs.
    pub(super) fn is_of_cluster(&self, eni: &Eni) -> bool {
        self.has_our_uid(eni)
            || self.has_bare_id(eni)
                && (self.audits.is_orphan(&eni.id)
                    || self.is_on_a_node(eni)
                    || self.is_being_created(eni))
    }

    /// Returns true if the ENI might belong to this cluster: it has a matching tag, and is in one
    /// of our vSwitches or on one of our nodes.
    pub(super) fn may_be_ours(&self, eni: &Eni) -> bool {
        self.has_our_tag(eni) && (self.is_in_a_vswitch(eni) || self.is_on_a_node(eni))
    }

    /// Returns true if the ENI is missing from the ledger only temporarily. Either the listing is
    /// stale, or the job that created the ENI has not reported it yet. If an unknown ENI fails this
    /// check, Berth does not give its addresses to pods.
    pub(super) fn is_transiently_unknown(&self, eni: &Eni) -> bool {
        let is_current =
            || eni.tags.get(TAG_CLUSTER) == Some(&self.cluster_row.cloud_owner(&self.cluster));
        self.has_our_tag(eni)
            && (self.is_being_created(eni)
                || self.audits.is_forgotten(eni)
                || is_current() && !self.audits.is_orphan(&eni.id))
    }

    /// Searches `enis` for cluster tag values of earlier Berth installations, so that audits can
    /// query those values too. This is needed because the cloud can only search for the exact value
    /// of a tag.
    ///
    /// An earlier installation may have had any cluster ID. So any cluster tag counts if its ENI is
    /// missing from the ledger, is attached to one of our nodes, and is in one of our vSwitches.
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
                self.audits.schedule_by(0);
            }
        }
    }

    /// Marks addresses as foreign (used outside Berth) if they are on ENIs that are missing from
    /// the ledger. New pods and claims then cannot get them. The next scan of the vSwitch would do
    /// the same, but later.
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
            self.note_foreign(&vswitch, &enis, &[], troubles, out);
        }
    }

    /// Returns the cloud IDs of all ENIs in the ledger.
    pub(super) fn known_ids(&self) -> BTreeSet<&str> {
        self.enis
            .values()
            .filter_map(|row| Some(row.id.as_ref()?.as_str()))
            .collect()
    }
}
