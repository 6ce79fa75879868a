//! The model, through its updates, against a naive reading of Kubernetes' specification.

mod bad_input;
mod naive;
mod outage;
mod random;
mod rig;
mod seeded;
