//! Displays the result of `berthctl import host-local`, with the outcome for each address.

use serde::Serialize;

use berthctl_common::output::Document;
use berthctl_common::output::table;

/// The result of an import from host-local. Its JSON has the form `{"dry_run": false, "conflicts":
/// 0, "addresses": [...]}`.
#[derive(Debug, Serialize)]
pub struct Import {
    /// True if this was a dry run, so nothing was changed.
    pub dry_run: bool,
    /// The number of addresses that another pod already has or may get.
    pub conflicts: usize,
    /// The outcome for each address.
    #[serde(rename = "addresses")]
    pub taken: Vec<ImportedAddress>,
}

/// One address that the import found, and its outcome.
#[derive(Debug, Serialize)]
pub struct ImportedAddress {
    /// The IP address, such as "10.0.3.7".
    pub address: String,
    /// The name of the CNI network, which the container runtime will use in its DEL.
    pub network: String,
    pub container_id: String,
    /// The name of the interface inside the container.
    pub interface: String,
    /// The pod, such as "shop/web-0". `None` if the container runtime's cache does not name it.
    pub pod: Option<String>,
    /// What the import did with the address.
    pub outcome: Outcome,
    /// An explanation of the outcome, if one is needed.
    pub reason: Option<String>,
}

/// What an import did with one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Berth has assigned the address to its container, either now or in an earlier import.
    Adopted,
    /// The address would be adopted, but this is a dry run.
    ToAdopt,
    /// The address is excluded or outside all vSwitches, so Berth would never assign it.
    Outside,
    /// The container no longer exists, so the address stays free.
    LeftOver,
    /// Another pod already has the address, or may get it.
    Conflict,
}

// === impl Import ===

impl Import {
    /// Creates an empty result.
    pub fn new(dry_run: bool) -> Self {
        Self {
            dry_run,
            conflicts: 0,
            taken: Vec::new(),
        }
    }

    /// Adds the outcomes of more addresses, and updates the number of conflicts.
    pub fn extend(&mut self, taken: Vec<ImportedAddress>) {
        self.taken.extend(taken);
        self.conflicts = self.count(Outcome::Conflict);
    }

    fn count(&self, outcome: Outcome) -> usize {
        let same = self.taken.iter().filter(|taken| taken.outcome == outcome);
        same.count()
    }

    fn summary(&self) -> String {
        let counts = Outcome::ALL.map(|outcome| (self.count(outcome), outcome.label()));
        let counted: Vec<String> = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, word)| format!("{count} {word}"))
            .collect();
        let tried = if self.dry_run {
            "; nothing was changed"
        } else {
            ""
        };
        format!("{}{tried}", counted.join(", "))
    }
}

// === impl Outcome ===

impl Outcome {
    const ALL: [Self; 5] = [
        Self::Adopted,
        Self::ToAdopt,
        Self::Outside,
        Self::LeftOver,
        Self::Conflict,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Adopted => "adopted",
            Self::ToAdopt => "to adopt",
            Self::Outside => "never given out",
            Self::LeftOver => "left over",
            Self::Conflict => "in conflict",
        }
    }
}

impl Document for Import {
    fn text(&self) -> String {
        if self.taken.is_empty() {
            return "host-local has no allocated addresses in the given directory, so there is nothing to import".to_owned();
        }
        let row = |taken: &ImportedAddress| {
            vec![
                taken.address.clone(),
                { taken.pod.clone() }.unwrap_or_else(|| taken.container_id.clone()),
                taken.outcome.label().to_owned(),
                taken.reason.clone().unwrap_or_default(),
            ]
        };
        let header = ["ADDRESS", "POD OR CONTAINER", "OUTCOME", "WHY"];
        let rows = table::columns(&header, self.taken.iter().map(row));
        format!("{rows}\n\n{}", self.summary())
    }

    fn is_success(&self) -> bool {
        self.conflicts == 0
    }
}
