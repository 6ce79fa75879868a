//! What administrators look at: the HTTP API, berthctl's lists, the console in a browser, and alerts.

mod alerts;
mod clock;
mod egress_claims;
mod flows;
mod history;
mod holdings;
mod http;
mod lists;
mod logs;
mod map;
mod outside;
mod pages;
mod policies;
mod requests;
mod reservations;
mod roles;
mod spreadsheets;
mod status;
mod typed;
mod usage;
mod world;
