//! Copies the PodNetworking objects of Terway (Alibaba Cloud's CNI plugin) into Berth's own
//! PodNetworking kind. The originals are never modified, because Terway may still be running and
//! writing their status.

use std::convert::Infallible;

use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::json;

use super::{Context, DEBOUNCE, Kind, Resources};
use crate::failure::Failure;

/// A label on each PodNetworking that the operator has copied from Terway. It holds the original's
/// uid and generation. The operator never overwrites an object without this label.
const COPY_OF: &str = "berth.io/terway";
/// A label on each PodNetworking that the operator has copied from Terway. It holds the uid of
/// Terway's CRD. A copy is deleted with its original only while that same CRD exists. So the copies
/// survive if Terway is removed, even if its CRD is later installed again with no objects.
const DEFINITION: &str = "berth.io/terway-definition";

/// Runs forever, keeping Berth's copies of Terway's PodNetworkings in sync with the originals.
pub async fn run(context: &Context<'_>) -> Infallible {
    let terway = Resources::new(context.kubernetes, Kind::TERWAY);
    let copies = Resources::new(context.kubernetes, Kind::POD_NETWORKING);
    let originals = terway.cache(context.runner, Vec::new());
    let task = context.runner.task("copy PodNetworkings from Terway");
    task.on(originals.changes())
        .every(context.resync)
        .at_most_every(DEBOUNCE)
        .run(async || sync_copies(&terway, &copies).await)
        .await
}

/// Makes one pass that creates, updates and deletes the copies. A copy is deleted if its original
/// is missing, so the originals are listed from the API server and not from a cache that may be
/// outdated.
async fn sync_copies(terway: &Resources, copies: &Resources) -> Result<(), Failure> {
    let Some(originals) = terway.list().await? else {
        return Ok(());
    };
    let Some(known) = copies.list().await? else {
        return Ok(());
    };
    // Check that Terway's CRD still exists, and do so after listing. The originals may be missing
    // from the list only because the CRD is being deleted.
    let definition = terway.definition_uid().await?;
    for original in &originals {
        let copied = copy(
            copies,
            original,
            find_by_name(&known, original),
            &definition,
        )
        .await;
        if let Err(Failure::Refused(status)) = &copied {
            let note = format!(
                "Berth cannot apply this PodNetworking, because Kubernetes rejected its berth.io copy: {}; correct the PodNetworking \
                 if this names one of its fields",
                status.message
            );
            terway.warn(original, "NotCopied", &note).await;
        } else {
            copied?;
        }
    }
    for copy in &known {
        let labels = copy.labels();
        let follows = labels.contains_key(COPY_OF)
            && definition.is_some()
            && labels.get(DEFINITION) == definition.as_ref();
        if follows && find_by_name(&originals, copy).is_none() {
            copies.delete(copy).await?;
        }
    }
    Ok(())
}

async fn copy(
    ours: &Resources,
    original: &DynamicObject,
    known: Option<&DynamicObject>,
    definition: &Option<String>,
) -> Result<(), Failure> {
    let generation = original.metadata.generation.unwrap_or_default();
    let mark = format!("{}.{generation}", original.uid().unwrap_or_default());
    if known.is_some_and(|known| known.labels().get(COPY_OF).is_none_or(|last| *last == mark)) {
        return Ok(());
    }
    let spec = original.data["spec"].clone();
    let labels = json!({COPY_OF: mark, DEFINITION: definition.as_deref().unwrap_or_default()});
    ours.apply(super::FIELD_MANAGER, &original.name_any(), labels, spec)
        .await
}

fn find_by_name<'a>(all: &'a [DynamicObject], object: &DynamicObject) -> Option<&'a DynamicObject> {
    all.iter()
        .find(|candidate| candidate.metadata.name == object.metadata.name)
}
