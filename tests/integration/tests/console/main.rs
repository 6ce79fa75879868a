//! What administrators look at: the HTTP API, berthctl's lists, the console in a browser, and alerts.

#[cfg(feature = "console-tests")]
mod alerts;
#[cfg(feature = "console-tests")]
mod clock;
mod history;
mod http;
mod lists;
mod map;
mod outside;
#[cfg(feature = "console-tests")]
mod pages;
mod policies;
mod reservations;
#[cfg(feature = "console-tests")]
mod roles;
mod spreadsheets;
mod status;
mod typed;
mod usage;
mod world;
