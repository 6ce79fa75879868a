//! Values of `BERTH_TEST_PERIODS`. A test changes only the periods that it waits for, or that would disturb its counts.

pub const SHIPPED: &str = "";

/// For tests that wait until a change in the cloud is noticed.
pub const FREQUENT_AUDITS: &str = "audit=3000";

/// After two seconds the server would accept what it could not check with the cloud.
pub const PATIENT_LOOKUPS: &str = "lookup=60000";

/// For tests that count calls: nothing is done just because time passes.
pub const NO_ROUNDS: &str =
    "audit=3600000,inventory=3600000,survey=3600000,surplus=3600000,lookup=60000";

/// The same for pods that start together. A busy machine spreads their ADDs over seconds; the long run keeps the shipped 20 ms.
pub fn for_bursts() -> String {
    let gather = berth_testkit::repetitions(5_000, 20);
    format!("{NO_ROUNDS},gather={gather}")
}
