//! ModifyNetworkInterfaceAttribute, TagResources and UntagResources (ECS API).

use crate::action::create::{TAGS, check_groups};
use crate::refusal::Refusal;
use crate::request::Request;
use crate::world::World;
use serde_json::{Value, json};

pub(super) fn attributes(world: &mut World, request: &Request) -> Result<Value, Refusal> {
    let id = request.required("NetworkInterfaceId")?;
    let eni = world.eni(id)?;
    world.check_steady(eni)?;
    let groups = request.list("SecurityGroupId").into_iter();
    let groups: Vec<String> = groups.map(str::to_owned).collect();
    check_groups(world, &groups, &eni.vpc)?;
    for group in groups
        .iter()
        .filter(|group| !eni.security_groups.contains(group))
    {
        world.check_group(group, eni.ipv4_count())?;
    }
    world.change(id, |eni| {
        if !groups.is_empty() {
            eni.security_groups = groups;
        }
        if request.text("DeleteOnRelease").is_some() {
            eni.delete_on_release = request.flag("DeleteOnRelease");
        }
        if request.text("SourceDestCheck").is_some() {
            eni.source_dest_check = request.flag("SourceDestCheck");
        }
        if let Some(description) = request.text("Description") {
            eni.description = description.to_owned();
        }
    });
    Ok(json!({}))
}

pub(super) fn tag(world: &mut World, request: &Request) -> Result<Value, Refusal> {
    let (ids, tags) = (resources(world, request)?, request.tags());
    if tags.is_empty() {
        return Err(Refusal::missing("Tag"));
    }
    for id in &ids {
        let kept = world
            .eni(id)?
            .tags
            .keys()
            .filter(|key| !tags.contains_key(*key));
        if kept.count() + tags.len() > TAGS {
            return Err(Refusal::new(
                403,
                "QuotaExceed.Tags",
                "The ENI has too many tags.",
            ));
        }
    }
    for id in ids {
        world.change(id, |eni| eni.tags.extend(tags.clone()));
    }
    Ok(json!({}))
}

pub(super) fn untag(world: &mut World, request: &Request) -> Result<Value, Refusal> {
    let keys = request.list("TagKey");
    let all = keys.is_empty() && request.flag("All");
    for id in resources(world, request)? {
        world.change(id, |eni| {
            eni.tags
                .retain(|key, _| !all && !keys.contains(&key.as_str()))
        });
    }
    Ok(json!({}))
}

/// The named ENIs, if all of them exist.
fn resources<'a>(world: &World, request: &'a Request) -> Result<Vec<&'a str>, Refusal> {
    if request.required("ResourceType")? != "eni" {
        return Err(Refusal::invalid("ResourceType"));
    }
    let ids = request.list("ResourceId");
    if ids.is_empty() {
        return Err(Refusal::missing("ResourceId"));
    }
    if ids.iter().any(|id| world.eni(id).is_err()) {
        let message = "The specified ResourceIds are not found in our records.";
        return Err(Refusal::new(404, "InvalidResourceId.NotFound", message));
    }
    Ok(ids)
}
