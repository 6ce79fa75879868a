//! Chooses the next step of an uninstall. This module does no I/O.
//!
//! Each phase returns `Err` with the step that it needs, or `Ok` once it is finished. So `?` stops
//! at the first phase that has work left.

use k8s_openapi::api::core::v1::Service;

use super::facts::{Facts, Outcome, Step};
use super::names::{CONFIG_MAP, Part, SYSTEM};
use super::object::Body;
use super::{losses, nodes, report};

/// How often one run deletes the same object before it concludes that a tool recreates it.
const DELETIONS_MAX: u8 = 3;

pub fn next_step(facts: &Facts) -> Step {
    let step = plan(facts).map_or_else(|step| step, Step::Done);
    if let Step::Delete(deletion) = &step {
        let mut ids = deletion.ids().iter();
        if let Some(id) = ids.find(|id| facts.progress.deletions.get(*id) >= Some(&DELETIONS_MAX)) {
            return Step::refuse(
                format!("{id} comes back each time that it is deleted"),
                "remove Berth from the GitOps tool that installs it, and run this command again",
            );
        }
    }
    step
}

fn plan(facts: &Facts) -> Result<Outcome, Step> {
    confirm(facts)?;
    remove_release(facts)?;
    let outcome = match facts.record.container.image {
        Some(_) => nodes::clean(facts)?,
        None => check_without_image(facts)?,
    };
    if facts.purges {
        purge(facts, &outcome)?;
    }
    Ok(outcome)
}

/// Refuses or asks, before anything is changed.
fn confirm(facts: &Facts) -> Result<(), Step> {
    if facts.progress.is_confirmed {
        return Ok(());
    }
    let inventory = &facts.inventory;
    if facts.purges && inventory.has_enis() {
        return Err(Step::refuse(
            "Berth has ENIs in your cloud account, which only its ledger knows; nothing was changed",
            "run `kubectl berth cloud release` first, for which Berth must be installed",
        ));
    }
    let namespaces = [inventory.home.as_str(), SYSTEM];
    if let [Some(_), Some(object)] = namespaces.map(|name| nodes::name_taken(inventory, name)) {
        return Err(Step::refuse(
            format!(
                "the nodes' clean-up needs the name of {} in {SYSTEM}, but Berth has not made that object; nothing was changed",
                object.id
            ),
            "rename or delete the object, and run this command again",
        ));
    }
    Err(match &facts.progress.dependants {
        None => losses::inspection(facts),
        Some(dependants) => Step::Confirm(losses::list(facts, dependants)),
    })
}

/// Deletes what `helm uninstall` would, and prepares the remaining objects for a later install.
fn remove_release(facts: &Facts) -> Result<(), Step> {
    let Facts {
        inventory,
        progress,
        ..
    } = facts;
    let is_record_new = facts.record.container.image.is_some() && !facts.is_record_stored;
    let is_name_free = inventory.foreign(&[Part::Record]).next().is_none();
    if is_record_new && is_name_free && !progress.has_stored_record {
        return Err(Step::StoreRecord);
    }
    // A clean-up that exists beside the agents belongs to an earlier install.
    let has_agents = inventory.agents().is_some();
    let deletion = inventory.deletion(|part, _| match part {
        Part::Release | Part::Helpers => true,
        Part::CleanUp => has_agents,
        Part::Purge => progress.purge_namespace.is_none(),
        Part::Kept | Part::Data | Part::Record => false,
    });
    if let Some(deletion) = deletion {
        return Err(Step::Delete(deletion));
    }
    if !progress.has_removed_finalizers {
        let kept = inventory.own(&[Part::Kept]);
        let definitions = kept.filter(|object| matches!(object.body, Body::Definition));
        let kinds = definitions.map(|definition| definition.id.name.clone());
        return Err(Step::RemoveFinalizers(kinds.collect()));
    }
    if !progress.has_restored_services {
        return Err(Step::RestoreServices(missing_services(facts)));
    }
    if !progress.has_disowned {
        return Err(Step::Disown);
    }
    Ok(())
}

/// Returns the servers' Services that were deleted together with the install manifest.
fn missing_services(facts: &Facts) -> Vec<Service> {
    let inventory = &facts.inventory;
    let is_active = inventory.is_namespace_active();
    if !is_active || inventory.config_map("berth-members").is_none() {
        return Vec::new();
    }
    let mut services = facts.record.services.clone();
    services.retain(|service| {
        let kept = &[Part::Kept];
        let mut existing = inventory.own(kept).chain(inventory.foreign(kept));
        !existing.any(|object| object.metadata.name == service.metadata.name)
    });
    services
}

/// Decides the outcome if Berth's image is unknown, without which the nodes cannot be cleaned.
///
/// The image is not guessed from the Nodes' `status.images`, because any user can add an image to
/// that list by running a pod.
fn check_without_image(facts: &Facts) -> Result<Outcome, Step> {
    let inventory = &facts.inventory;
    let mut data = inventory.own(&[Part::Data]);
    let has_volumes = data.any(|object| matches!(object.body, Body::Volume(_)));
    if !has_volumes && inventory.find(CONFIG_MAP, "berth-node").is_none() {
        return Ok(Outcome::NothingKnown);
    }
    Err(Step::refuse(
        "the nodes were not cleaned, because the cluster has no record of Berth's image",
        "run this command again with --image REPOSITORY:TAG; `kubectl get nodes --output yaml` lists the nodes' images",
    ))
}

/// Deletes everything that an ordinary uninstall keeps. The namespace stays: it may hold objects
/// of others, and it cannot finish terminating while an aggregated API has no pod network.
fn purge(facts: &Facts, outcome: &Outcome) -> Result<(), Step> {
    if matches!(outcome, Outcome::Waiting { .. }) {
        return Err(Step::refuse(
            format!(
                "{} The ledger was kept, because the clean-up of the nodes is not finished",
                report::describe(outcome)
            ),
            "run this command again after that",
        ));
    }
    let inventory = &facts.inventory;
    nodes::await_end_of(inventory.pods(&inventory.home, "server"))?;
    if *outcome == Outcome::Clean {
        nodes::purge(facts)?;
    }
    // The data go before the admission policies. Otherwise the API server would keep its copy of
    // berth-members, and could refuse the next install. The record goes last, because a run that
    // follows an interrupted one needs it.
    for parts in [&[Part::Data], &[Part::Kept], &[Part::Record]] {
        if let Some(deletion) = inventory.deletion(|part, _| parts.contains(&part)) {
            return Err(Step::Delete(deletion));
        }
        // Wait until the objects are gone, or an immediate install could still find them.
        if let Some(object) = inventory.own(parts).next() {
            return Err(Step::wait(format!("{} is still being deleted", object.id)));
        }
    }
    Ok(())
}
