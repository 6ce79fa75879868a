//! Keeps the kernel table that a routing daemon reads, and empties the tables of earlier runs.

use std::time::Duration;

use berth_datapath::{Error, Problem, route_export, speakers};

use super::Bgp;
use crate::features::Feature;
use crate::runner::{Cause, Reconciler, Signal, Triggers, USUAL_INTERVAL};

pub(in crate::features) const FEATURE: Feature = Feature {
    reconcilers: |parts| {
        vec![Box::new(Export {
            bgp: parts.bgp,
            is_clean: false,
        })]
    },
    remove: || route_export::retain(|_, _| false).and(speakers::remove()),
};

struct Export {
    bgp: &'static Bgp,
    /// The tables of earlier runs are empty.
    is_clean: bool,
}

impl Reconciler for Export {
    fn task(&self) -> &'static str {
        "write the table of --bgp-route-table"
    }

    fn triggers(&self) -> Triggers {
        if self.bgp.route_table == 0 {
            return Triggers::default();
        }
        let routes = &self.bgp.routes;
        Triggers::default()
            .after(async { drop(routes.subscribe().wait_for(Option::is_some).await) })
            .on(Signal::Other, routes.subscribe())
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let table = self.bgp.route_table;
        let wanted = self.bgp.routes.borrow().clone().filter(|_| table != 0);
        let mut outcome = wanted.map_or(Ok(()), |routes| route_export::write(table, &routes));
        if !self.is_clean {
            outcome = route_export::retain(|other, _| other == table).and(outcome);
            self.is_clean = outcome.is_ok();
        }
        let problem = outcome
            .err()
            .map(|error| Problem::new("BgpRouteTable", error.to_string()));
        Ok(Vec::from_iter(problem))
    }

    /// Another program may flush the table.
    fn interval(&self) -> Option<Duration> {
        (self.bgp.route_table != 0 || !self.is_clean).then_some(USUAL_INTERVAL)
    }
}
