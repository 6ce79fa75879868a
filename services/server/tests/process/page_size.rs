//! Tests that a gRPC client with default settings can read every page.

use crate::harness::*;
use berth_proto::v1;
use prost::Message;
use tonic::Code;

/// The largest message that a gRPC client accepts by default.
const CLIENT_BYTES_MAX: usize = 4 << 20;

/// Reads the history with the largest page size, and returns all its events.
async fn read_history(server: &Berthd, newest_first: bool) -> Vec<v1::EventGroup> {
    let mut admin = server.admin().await;
    let mut request = v1::ListHistoryRequest {
        page_size: 500,
        newest_first,
        ..Default::default()
    };
    let mut groups = Vec::new();
    loop {
        // The server reads the history at a low priority, so a busy machine can delay a large page
        // beyond the server's time limit. Such an answer says nothing about the page's size.
        let page = eventually(
            "the server answers within its time limit",
            async || match admin.list_history(request.clone()).await {
                Err(status) if status.code() == Code::DeadlineExceeded => Err(status),
                answer => Ok(answer),
            },
        )
        .await;
        let page = page.expect("a page that the client can read").into_inner();
        groups.extend(page.groups);
        if page.next_page_token.is_empty() {
            return groups;
        }
        request.page_token = page.next_page_token;
    }
}

fn count_addresses(groups: &[v1::EventGroup]) -> u64 {
    let changes = groups.iter().flat_map(|group| &group.changes);
    changes.filter(|change| change.kind == "address").count() as u64
}

fn assert_only_last_part_ends(parts: &[v1::EventGroup]) {
    let first_end = parts.iter().position(|part| !part.continues);
    assert_eq!(first_end, Some(parts.len() - 1));
}

/// Promise: a history whose events exceed a client's limit arrives whole, in both directions, also
/// if a single event exceeds the limit. The control: that event is larger than the limit.
#[tokio::test]
async fn a_large_history_arrives_in_readable_pages() {
    /// With their long names, these nodes' warm addresses make an event of more than 4 MiB.
    const NODES: u64 = 16;
    const WARM: u64 = 500;
    let directory = directory();
    let server = Berthd::dev(directory.path(), &[]);
    let mut admin = server.admin().await;
    let subnet = v1::CreateVSwitchRequest {
        cooling_ms: 3_600_000,
        ..vswitch("pods", "10.0.0.0/16")
    };
    admin.create_v_switch(subnet).await.expect("a vSwitch");
    let mut allocator = server.allocator().await;
    for number in 0..NODES {
        let name = format!("{}n{number}", "long-name.".repeat(24));
        let request = v1::RegisterNodeRequest {
            name: name.clone(),
            warm_target: WARM as u32,
            ..node(&format!("n{number}"))
        };
        admin.register_node(request).await.expect("a node");
        // A node gets its warm addresses after its first ADD.
        let container = format!("c{number}");
        let request = v1::AllocateRequest {
            node: name.clone(),
            ..add(&container)
        };
        allocator.allocate(request).await.expect("an address");
        let request = v1::ReleaseRequest {
            node: name,
            ..del(&container)
        };
        allocator.release(request).await.expect("a DEL");
    }
    let get = v1::GetVSwitchRequest {
        name: "pods".into(),
        stale: false,
    };
    eventually("the nodes have their warm addresses", async || {
        let row = admin.clone().get_v_switch(get.clone()).await;
        let idle = row.expect("a vSwitch").into_inner().counts.remove(0).idle;
        let is_complete = idle == (NODES * WARM).to_string();
        is_complete.then_some(()).ok_or(idle)
    })
    .await;
    let delete = v1::DeleteVSwitchRequest {
        change: vswitch("", "").change,
        name: "pods".into(),
    };
    let deleted = admin.delete_v_switch(delete).await.expect("deleted");
    let revision = deleted.into_inner().revision;

    for newest_first in [false, true] {
        let mut groups = read_history(&server, newest_first).await;
        let mut revisions = Vec::from_iter(groups.iter().map(|group| group.revision));
        revisions.dedup();
        if newest_first {
            revisions.reverse();
        }
        assert_eq!(revisions[..revision as usize], Vec::from_iter(1..=revision));
        groups.retain(|group| group.revision == revision);
        let bytes: usize = groups.iter().map(Message::encoded_len).sum();
        assert!(
            bytes > CLIENT_BYTES_MAX,
            "the deletion has only {bytes} bytes"
        );
        assert_eq!(count_addresses(&groups), NODES * WARM);
        assert_only_last_part_ends(&groups);
    }

    let watch = v1::WatchHistoryRequest {
        after_revision: revision - 1,
    };
    let mut stream = admin
        .watch_history(watch)
        .await
        .expect("a watch")
        .into_inner();
    let mut parts: Vec<v1::EventGroup> = Vec::new();
    while parts.last().is_none_or(|last| last.continues) {
        let part = tokio::time::timeout(PATIENCE, stream.message()).await;
        parts.push(part.expect("in time").expect("readable").expect("an event"));
    }
    assert_eq!(count_addresses(&parts), NODES * WARM);
    assert_only_last_part_ends(&parts);
}
