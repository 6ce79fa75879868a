//! Defines the flags that select a scenario and override its settings.

use std::path::PathBuf;

use crate::Error;
use crate::scenario::{Allocate, Check, Churn, Scenario, replay, whole_seconds};
use clap::Args;

#[derive(Debug, Args)]
pub struct ScenarioArguments {
    /// The scenario: a TOML file, or a name that `berth-loadtest scenarios` lists [default: mixed;
    /// allocate for `run` on existing servers]
    #[arg(long, value_name = "NAME|FILE")]
    scenario: Option<String>,
    /// Replay the pods of a real cluster instead of a scenario. The file is the output of
    /// `berthctl history --all`
    #[arg(long, value_name = "FILE", conflicts_with = "scenario")]
    replay: Option<PathBuf>,
    /// Replay the history this many times faster
    #[arg(long, value_name = "N", value_parser = factor, requires = "replay", conflicts_with_all = ["seconds", "scenario"])]
    speed: Option<f64>,
    /// Multiply the numbers of nodes and pods by this factor; the subnets keep their size
    #[arg(long, value_name = "N", value_parser = factor)]
    scale: Option<f64>,
    /// Override a setting of the scenario, such as cidrs=10.0.0.0/22 or thresholds.add_p99_ms=50.
    /// Applied after --scale; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// How long to measure in each round, such as 90 or 5m. With --replay, the history is stretched
    /// or compressed to this length
    #[arg(long, value_parser = length)]
    seconds: Option<u32>,
    /// Random seed, to reproduce the same sequence of requests
    #[arg(long)]
    seed: Option<u64>,
    /// For allocate scenarios: run one round with each of these numbers of concurrent requests
    /// (closed loop); '' skips these rounds
    #[arg(long, value_name = "N,..", value_parser = numbers)]
    in_flight: Option<Numbers>,
    /// For allocate scenarios: run one round at each of these rates, in requests per second (open
    /// loop); '' skips these rounds
    #[arg(long, value_name = "RATE,..", value_parser = numbers)]
    open_loop: Option<Numbers>,
    /// For allocate scenarios: how long each round runs before the measurement starts
    #[arg(long, value_parser = whole_seconds)]
    warm_up_seconds: Option<u32>,
}

type Numbers = std::sync::Arc<[u32]>;

fn numbers(text: &str) -> Result<Numbers, String> {
    let parts = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let number = |part: &str| match part.parse() {
        Ok(0) | Err(_) => Err(format!("{part:?} is not a number greater than 0")),
        Ok(number) => Ok(number),
    };
    parts.map(number).collect()
}

fn length(text: &str) -> Result<u32, String> {
    match whole_seconds(text)? {
        0 => Err("write 1s or more".to_owned()),
        seconds => Ok(seconds),
    }
}

fn factor(text: &str) -> Result<f64, String> {
    let (digits, divisor) = match text.trim().strip_suffix('%') {
        Some(digits) => (digits.trim(), 100.0),
        None => (text.trim().trim_end_matches(['x', 'X']), 1.0),
    };
    digits
        .parse::<f64>()
        .ok()
        .map(|number| number / divisor)
        .filter(|number| number.is_finite() && *number > 0.0)
        .ok_or_else(|| "write a number greater than 0, such as 3, 0.5 or 25%".to_owned())
}

impl ScenarioArguments {
    /// Loads the selected scenario, or else the built-in one named `default`. It then applies the
    /// flags and validates the result.
    pub fn load(&self, default: &str) -> Result<Scenario, Error> {
        self.load_with(default, Scenario::check)
    }

    pub fn load_with(&self, default: &str, check: Check) -> Result<Scenario, Error> {
        let default = self.allocate_flag().map_or(default, |_| "allocate");
        let name = self.scenario.as_deref().unwrap_or(default);
        let (name, mut scenario) = match &self.replay {
            Some(path) => (
                path.display().to_string(),
                Scenario::Churn(replay::load(path)?),
            ),
            // Load the file without validating it, because the flags may supply values that it
            // lacks. It is validated after they are applied.
            None => (name.to_owned(), Scenario::load_with(name, |_| Ok(()))?),
        };
        self.apply(&mut scenario)
            .and_then(|()| check(&scenario))
            .map_err(|reason| Error::Scenario {
                scenario: name,
                reason,
            })?;
        Ok(scenario)
    }

    fn apply(&self, scenario: &mut Scenario) -> Result<(), String> {
        match (self.scale, &mut *scenario) {
            (Some(factor), Scenario::Churn(churn)) => churn.scale(factor),
            (Some(_), _) => {
                return Err(
                    "--scale needs a scenario of kind \"churn\", such as --scenario mixed"
                        .to_owned(),
                );
            }
            (None, _) => {}
        }
        for setting in &self.set {
            scenario
                .set(setting)
                .map_err(|reason| format!("--set {setting}: {reason}"))?;
        }
        match scenario {
            Scenario::Allocate(allocate) => self.apply_to_allocate(allocate),
            Scenario::Churn(churn) => self.apply_to_churn(churn),
        }
    }

    fn apply_to_allocate(&self, allocate: &mut Allocate) -> Result<(), String> {
        replace(
            &mut allocate.in_flight,
            self.in_flight.as_deref().map(<[u32]>::to_vec),
        );
        replace(
            &mut allocate.open_loop_per_second,
            self.open_loop.as_deref().map(<[u32]>::to_vec),
        );
        replace(&mut allocate.warm_up_seconds, self.warm_up_seconds);
        replace(&mut allocate.seconds, self.seconds);
        replace(&mut allocate.seed, self.seed);
        if allocate.in_flight.is_empty() && allocate.open_loop_per_second.is_empty() {
            return Err(
                "there is no round to run; give --in-flight or --open-loop a number".to_owned(),
            );
        }
        Ok(())
    }

    fn apply_to_churn(&self, churn: &mut Churn) -> Result<(), String> {
        if let Some(flag) = self.allocate_flag() {
            return Err(format!(
                "{flag} applies only to scenarios of kind \"allocate\"; remove it, and change the load with --scale or --set"
            ));
        }
        let faster = self
            .speed
            .map(|speed| (f64::from(churn.seconds) / speed).ceil() as u32);
        replace(&mut churn.seconds, self.seconds.or(faster));
        replace(&mut churn.seed, self.seed);
        Ok(())
    }

    fn allocate_flag(&self) -> Option<&'static str> {
        let flags = [
            ("--in-flight", self.in_flight.is_some()),
            ("--open-loop", self.open_loop.is_some()),
            ("--warm-up-seconds", self.warm_up_seconds.is_some()),
        ];
        flags
            .into_iter()
            .find_map(|(flag, is_given)| is_given.then_some(flag))
    }
}

fn replace<T>(value: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *value = given;
    }
}
