//! Defines the options of `berth-loadtest search`.

use crate::report::Report;
use crate::{Error, search};
use clap::Args;

use super::RunArguments;

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// The maximum number of times to run the scenario. The load at most doubles from one trial to
    /// the next
    #[arg(long, default_value_t = 8, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=30))]
    trials: u32,
    #[command(flatten)]
    pub run: RunArguments,
}

impl SearchArguments {
    pub fn search<T>(&self, publish: impl FnOnce(&Report) -> Result<T, Error>) -> Result<T, Error> {
        search(&self.run.plan_with("mixed")?, self.trials, publish)
    }
}
