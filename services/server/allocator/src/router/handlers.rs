//! The router's handlers for messages that it passes on to one of the current term's actors.

use super::{
    Admin, FactsUsable, Located, NodeError, NodeGone, Observe, ObserveCloud, PutBack, Router,
    Scheduled,
};
use crate::cloud::{self, LastAudit, LoadInstanceType};
use crate::ip_allocator::message::TakeBack;
use crate::term::message::{self, ClaimAwaited, GiveBack};
use berth_actors::{Context, Handler};
use berth_domain::id::NodeName;
use berth_domain::row::NO_NODE;
use berthd_replica::failure::Failure;
use berthd_replica::request::Request;

impl Handler<Request> for Router {
    fn handle(&mut self, request: Request, context: &mut Context<Self>) {
        self.route(request, context);
    }
}

impl Handler<Located> for Router {
    fn handle(&mut self, located: Located, _: &mut Context<Self>) {
        if located.number != self.role.term {
            return located.request.refuse(Failure::NotLeader {
                leader_endpoint: None,
            });
        }
        match located.node {
            Some(node) => self.send(node, located.request),
            None => self.release_unknown(located.request),
        }
    }
}

impl Handler<Admin> for Router {
    fn handle(&mut self, admin: Admin, context: &mut Context<Self>) {
        self.admin(admin, context.now_ms());
    }
}

impl Handler<TakeBack> for Router {
    fn handle(&mut self, take: TakeBack, _: &mut Context<Self>) {
        let Some(address) = self.vswitch(take.vswitch) else {
            return take.reply.answer(false);
        };
        address.deliver(take);
    }
}

impl Handler<PutBack> for Router {
    fn handle(&mut self, put: PutBack, _: &mut Context<Self>) {
        if let Some(address) = self.vswitch(put.vswitch) {
            address.deliver(GiveBack {
                node: NO_NODE,
                addresses: vec![put.address],
            });
        }
    }
}

impl Handler<Scheduled> for Router {
    fn handle(&mut self, Scheduled(node): Scheduled, _: &mut Context<Self>) {
        let Some(leading) = self.leading() else {
            return;
        };
        let name = NodeName::parse_lenient(&node).ok();
        let id = name.and_then(|name| leading.term.view.borrow().node(&name).map(|node| node.id));
        let pooled = leading.term.pooled.borrow();
        if let Some(address) = id.and_then(|id| pooled.get(&id)) {
            address.deliver(message::Scheduled);
        }
    }
}

impl Handler<FactsUsable> for Router {
    fn handle(&mut self, _: FactsUsable, _: &mut Context<Self>) {
        if let Some(leading) = self.leading() {
            leading.sync_reporters();
            leading.wake_all();
        }
    }
}

impl Handler<NodeGone> for Router {
    fn handle(&mut self, _: NodeGone, _: &mut Context<Self>) {
        if let Some(leading) = self.leading() {
            leading.switch_migrated_claims();
            leading.hand_over_all();
        }
    }
}

impl Handler<ClaimAwaited> for Router {
    fn handle(&mut self, ClaimAwaited(claim): ClaimAwaited, _: &mut Context<Self>) {
        if let Some(leading) = self.leading() {
            leading.hand_over(&[claim]);
        }
    }
}

impl Handler<ObserveCloud> for Router {
    fn handle(&mut self, ObserveCloud(reply): ObserveCloud, _: &mut Context<Self>) {
        let Some(leading) = self.leading() else {
            return reply.answer(Err(Failure::NotLeader {
                leader_endpoint: None,
            }));
        };
        match &leading.cloud {
            Some(cloud) if leading.term.makes_enis.get() => cloud.deliver(cloud::Observe(reply)),
            _ => reply.answer(Ok(None)),
        }
    }
}

impl Handler<NodeError> for Router {
    fn handle(&mut self, NodeError { node, reply }: NodeError, _: &mut Context<Self>) {
        let leading = self.leading();
        reply.answer(leading.and_then(|leading| leading.why_node_lacks_addresses(node)));
    }
}

impl Handler<LastAudit> for Router {
    fn handle(&mut self, LastAudit(reply): LastAudit, _: &mut Context<Self>) {
        let Some(leading) = self.leading() else {
            return reply.answer(Err(Failure::NotLeader {
                leader_endpoint: None,
            }));
        };
        match &leading.cloud {
            Some(cloud) if leading.term.makes_enis.get() => cloud.deliver(LastAudit(reply)),
            _ => reply.answer(Ok(None)),
        }
    }
}

impl Handler<LoadInstanceType> for Router {
    fn handle(&mut self, ask: LoadInstanceType, _: &mut Context<Self>) {
        // If this server is not the leader, drop the reply. The caller then reports that the leader
        // may have changed.
        let Some(leading) = self.leading() else {
            return;
        };
        match &leading.cloud {
            Some(cloud) => cloud.deliver(ask),
            None => ask.1.answer(Ok(())),
        }
    }
}

impl Handler<cloud::SendCall> for Router {
    fn handle(&mut self, ask: cloud::SendCall, _: &mut Context<Self>) {
        let leading = self
            .leading()
            .filter(|leading| leading.term.makes_enis.get());
        match leading.and_then(|leading| leading.cloud.as_ref()) {
            Some(cloud) => cloud.deliver(ask),
            None => ask.1.answer(None),
        }
    }
}

impl Handler<Observe> for Router {
    fn handle(&mut self, observe: Observe, _: &mut Context<Self>) {
        let nodes = self.leading().map(|leading| leading.nodes.clone());
        observe.0.answer(nodes.unwrap_or_default());
    }
}
