//! The simulator behind the shipped wire, without a socket and with a simulated clock.

use berth_cloud::alibaba::{self, decode, encode};
use berth_cloud::id::{RegionId, ResourceGroupId};
use berth_cloud::verify::Timer;
use berth_cloud::{Cloud, Error, Order, Reply};
use berth_cloud_sim::{Answer, Request, Setup, Simulator};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::{Mutex, MutexGuard};

/// Answers in the simulator's place.
pub type Handler = fn(&mut Account, Request) -> Answer;

pub struct Direct {
    account: Mutex<Account>,
    pub resource_group: Option<ResourceGroupId>,
}

pub struct Account {
    pub simulator: Simulator,
    pub calls: Vec<&'static str>,
    /// For the actions that begin with this text.
    pub deviation: Option<(&'static str, Handler)>,
    now_ms: u64,
}

impl Account {
    pub fn handle(&mut self, request: Request) -> Answer {
        self.simulator.handle(self.now_ms, &request)
    }
}

impl Direct {
    pub fn new(setup: Setup) -> Self {
        Self {
            resource_group: None,
            account: Mutex::new(Account {
                simulator: Simulator::new(setup, 1),
                calls: Vec::new(),
                deviation: None,
                now_ms: 1_767_000_000_000,
            }),
        }
    }

    pub fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock()
    }

    fn answered(&self, order: Order) -> Result<Reply, Error> {
        let action = order.call.action();
        let request = encode(&order.call, &RegionId::new("cn-hangzhou").expect("an id"))?;
        let parameters = request.parameters.iter();
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let request = Request {
            version: request.product.version().to_owned(),
            action: request.action.to_owned(),
            parameters: parameters.collect(),
            signer: "sim-key".to_owned(),
        };
        let mut account = self.account();
        account.calls.push(action.name());
        let Answer { status, body, .. } = match account.deviation {
            Some((start, handler)) if action.name().starts_with(start) => {
                handler(&mut account, request)
            }
            _ => account.handle(request),
        };
        let body = body.to_string().into_bytes();
        decode(&order.call, &alibaba::Answer { status, body })
    }
}

impl Cloud for Direct {
    fn call(&self, order: Order) -> BoxFuture<'static, Result<Reply, Error>> {
        ready(self.answered(order)).boxed()
    }

    fn resource_group(&self) -> Option<&ResourceGroupId> {
        self.resource_group.as_ref()
    }
}

impl Timer for Direct {
    fn now_ms(&self) -> u64 {
        self.account().now_ms
    }

    fn sleep(&self, duration_ms: u64) -> BoxFuture<'static, ()> {
        self.account().now_ms += duration_ms;
        ready(()).boxed()
    }
}
