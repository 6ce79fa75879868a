//! Berth as the address plugin of other main plugins, in real network namespaces. Needs root and `apt-packages.txt`.

mod audit;
mod fence;
mod foreign;
mod links;
mod moves;
mod namespaces;
mod outage;
mod races;
mod runtime;
mod units;
