//! Writes the node's announced routes to a kernel routing table, from which a routing daemon reads
//! them. Also removes Berth's routes from any other table that an earlier run of the agent used.

use berth_conventions::reason::Reason;
use berth_datapath::{Error, Problem, route_export, speakers};

use crate::features::Parts;
use crate::runner::{Cause, Reconciler};

pub(in crate::features) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let table = parts.bgp.route_table;
    let routes = &parts.bgp.routes;
    let mut is_clean = false;
    let export = Reconciler::new("write the table of --bgp-route-table", move |round| {
        let wanted = routes.borrow().clone().filter(|_| table != 0);
        let mut outcome = wanted.map_or(Ok(()), |routes| route_export::write(table, &routes));
        if !is_clean {
            outcome = route_export::retain(|other, _| other == table).and(outcome);
            is_clean = outcome.is_ok();
        }
        let problem = outcome
            .err()
            .map(|error| Problem::new(Reason::BgpRouteTable, error.to_string()));
        round.problems = Vec::from_iter(problem);
        // Keep running periodically while a table is in use, because another program may flush it.
        round.interval.take_if(|_| table == 0 && is_clean);
        Ok(())
    });
    if table == 0 {
        return vec![export];
    }
    let export = export.after(async { drop(routes.subscribe().wait_for(Option::is_some).await) });
    vec![export.on(Cause::Signal, routes.subscribe())]
}

pub(in crate::features) fn remove() -> Result<(), Error> {
    route_export::retain(|_, _| false).and(speakers::remove())
}
