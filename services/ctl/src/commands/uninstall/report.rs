//! Tells the user what an uninstall has done, and what remains. This module does no I/O.

use super::facts::{Facts, Outcome};
use super::helm;
use super::names::{CLEAN_UP, Part};

/// Returns the notes about objects that this run leaves alone. Call it before the first step.
pub fn describe_untouched(facts: &Facts) -> Vec<String> {
    let inventory = &facts.inventory;
    let mut notes = Vec::new();
    let agents = inventory.agents();
    let mut releases = inventory
        .own(&[Part::Release])
        .filter_map(helm::release_name);
    if let Some(parent) = agents.and_then(|agents| agents.annotation(helm::RELEASE_NAME))
        && !releases.any(|release| release == parent)
    {
        notes.push(format!(
            "Berth belonged to the Helm release {parent}, which stays. Disable or remove Berth there, or its next upgrade installs Berth again."
        ));
    }
    let parts: &[Part] = if facts.purges {
        &[Part::Release, Part::CleanUp, Part::Kept, Part::Data]
    } else {
        &[Part::Release, Part::CleanUp]
    };
    let foreign = inventory
        .foreign(parts)
        .map(|object| match &object.id.namespace {
            Some(namespace) => format!("{} in {namespace}", object.id),
            None => object.id.to_string(),
        });
    let foreign = Vec::from_iter(foreign);
    if !foreign.is_empty() {
        notes.push(format!(
            "These objects stay, because only their names suggest that Berth made them: {}. If they are not yours, remove them with `kubectl delete`.",
            foreign.join(", ")
        ));
    }
    if inventory.has_enis() {
        notes.push(
            "WARNING: Berth's ENIs are left in your cloud account. To return them, install Berth again with the same values, run \
             `kubectl berth cloud release`, and uninstall."
                .to_owned(),
        );
    }
    notes
}

/// Returns the notes about a run that has ended with `outcome`.
pub fn describe_end(facts: &Facts, outcome: &Outcome) -> Vec<String> {
    let mut notes = vec![describe(outcome)];
    if !facts.purges {
        if *outcome != Outcome::NothingKnown {
            notes.push(
                "The ledger stays, so a later install gives static pods their addresses again. \
                 `kubectl berth uninstall --purge` deletes it."
                    .to_owned(),
            );
        }
        return notes;
    }
    notes.push("All of Berth's objects are deleted.".to_owned());
    if *outcome == Outcome::Clean {
        notes.push("The ledger and its backups on the nodes are deleted.".to_owned());
    }
    if let Some(namespace) = facts.inventory.namespace() {
        let name = &namespace.id.name;
        notes.push(format!(
            "The namespace {name} stays, because it may hold more than Berth."
        ));
    }
    for folder in facts.record.folders().shared {
        notes.push(format!(
            "{folder} stays on the nodes, because other programs may use it too. Delete Berth's files there by hand."
        ));
    }
    notes
}

/// Says how far the clean-up of the nodes has come.
pub fn describe(outcome: &Outcome) -> String {
    let (namespace, in_use, down) = match outcome {
        Outcome::Clean => return "Berth is uninstalled, and the nodes are clean.".to_owned(),
        Outcome::NothingKnown => {
            return "Berth is not installed. To clean the nodes all the same, name its image with --image.".to_owned();
        }
        Outcome::Waiting {
            namespace,
            in_use,
            down,
        } => (namespace, in_use, down),
    };
    let mut text = "Berth is uninstalled. ".to_owned();
    if !in_use.is_empty() {
        text += &format!(
            "Pods on {} still use its network, and keep it until they end. If the cluster has another pod network, move them \
             there with `kubectl rollout restart`. ",
            abridged(in_use)
        );
    }
    if !down.is_empty() {
        text += &format!("Bring {} back, or delete such Nodes. ", abridged(down));
    }
    text + &format!(
        "The DaemonSet {namespace}/{CLEAN_UP} then removes the rest from the nodes, and deletes itself. Do not give Berth's \
         subnets to another plugin before that."
    )
}

fn abridged(nodes: &[String]) -> String {
    match nodes {
        [first, second, rest @ ..] if rest.len() > 1 => {
            format!("{first}, {second} and {} more nodes", rest.len())
        }
        _ => nodes.join(", "),
    }
}
