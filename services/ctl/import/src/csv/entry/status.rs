//! Decides from a row's status and flags whether pods may use its subnet or address.
//!
//! Other tools let their users define statuses. So a subnet goes to pods only if its status is
//! known to allow that, and an address stays free only if its status is known to mean "free".

use super::super::columns::{Column, Heading, comparable, normalized_header};
use super::{Cells, Source};
use berthctl_common::options::boolean;

// The lists of words are separated by spaces, and normalized with `comparable`.

/// The statuses of a subnet that pods may use.
const USABLE: &str = "active available associated assigned allocated enabled inuse used live \
    production up ok online aktiv 使用中 已使用 在用 启用 已启用 已分配 正常 可用";
/// The statuses of a prefix that only groups other prefixes.
const CONTAINERS: &str = "container supernet aggregate";
/// The statuses of a subnet that is set aside for something else.
const RESERVED: &str = "reserved reserviert 保留 预留";
/// The statuses of a subnet that does not work yet, or no longer works.
const OUT_OF_SERVICE: &str = "deprecated decommissioned decommissioning inactive retired obsolete \
    disabled planned pending donotuse 停用 已停用 废弃 已废弃 禁用 规划中";
/// The words that mark an address as free.
const FREE: &str = "free available unused unassigned vacant notinuse notused frei 空闲 未使用 \
    未分配 可用";
/// The headers of flags that mark a subnet as full, as NetBox and phpIPAM write them.
const FULL_FLAGS: &str = "markutilized markedutilized isfull markasfull full";
/// The headers of flags that are false if a subnet is switched off.
const ENABLED_FLAGS: &str = "enabled isenabled active isactive";
/// The headers of flags that are true if a host has the address.
const USED_FLAGS: &str = "used inuse isused assigned allocated reserved active holder held bound";

fn is_in(words: &str, normalized: &str) -> bool {
    words.split(' ').any(|word| word == normalized)
}

/// Says whether pods may use a subnet. A variant's text is the reason why they may not.
pub(super) enum Availability {
    Usable,
    /// The prefix only groups other prefixes.
    Container(String),
    /// Pods must not get any address of the prefix.
    Withheld(String),
}

/// Takes the statuses and flags from a subnet's row. Fails if one of them is not understood.
pub(super) fn of_subnet(cells: &mut Cells) -> Result<Availability, String> {
    let source = cells.source;
    let mut availability = Availability::Usable;
    let mut refusal = None;
    cells.left.retain(|(heading, value)| {
        match judge(heading, value, source) {
            None => return true,
            Some(Ok(Availability::Usable)) => {}
            Some(Ok(unusable)) => availability = unusable,
            Some(Err(cause)) => refusal = refusal.take().or(Some(cause)),
        }
        // Keep a tag, so that it is imported too.
        heading.column == Column::Tag
    });
    match (availability, refusal) {
        (Availability::Usable, Some(cause)) => Err(cause),
        (availability, _) => Ok(availability),
    }
}

/// Judges one cell of a subnet's row. Returns `None` if the cell says nothing about whether pods
/// may use the subnet.
fn judge(heading: &Heading, value: &str, source: Source) -> Option<Result<Availability, String>> {
    let is_infoblox = matches!(source, Source::Infoblox(_));
    let is_unread = heading.is_unread() && source != Source::Berth;
    // Infoblox has many built-in states and DHCP settings. Only its extensible attributes, which
    // are read as tags, can hold a status that a user has defined.
    let may_be_status = if is_infoblox {
        heading.column == Column::Tag
    } else {
        is_unread
    };
    if heading.column == Column::Status || may_be_status && heading.names_a_status() {
        return Some(by_status(heading, value));
    }
    if !is_unread {
        return None;
    }
    let name = normalized_header(&format!("{:.64}", heading.text));
    let word = comparable(value);
    let flag = boolean::parse(value).ok();
    let quoted = format!("its column {:.64} is {value:.64}", heading.text);
    let ignore = heading.mapping_advice("ignore");
    let withholds_if = if is_in(ENABLED_FLAGS, &name) {
        Some(false)
    } else {
        (is_in(FULL_FLAGS, &name) || is_in(OUT_OF_SERVICE, &name)).then_some(true)
    };
    if let Some((withholds_if, flag)) = withholds_if.zip(flag) {
        return Some(Ok(if flag == withholds_if {
            Availability::Withheld(quoted)
        } else {
            Availability::Usable
        }));
    }
    let is_empty = flag == Some(false) || is_in("none off disabled n", &word);
    // A cell with addresses is compared with the reservations later, by the module `unread`.
    let is_restriction = !is_infoblox
        && heading.names_a_restriction()
        && !is_empty
        && super::super::mentions::in_cell(value).is_empty();
    if withholds_if.is_some() || is_restriction {
        return Some(Err(format!(
            "{quoted}, which may keep pods from some addresses; give those addresses rows of their own, or remove this row; after that, {ignore}"
        )));
    }
    // Many settings can be "disabled" or "pending", so these two words prove nothing.
    let is_status = [CONTAINERS, RESERVED, OUT_OF_SERVICE]
        .iter()
        .any(|words| is_in(words, &word) && !is_in("disabled pending", &word));
    is_status.then(|| {
        Err(format!(
            "{quoted}, which looks like a status; {}, or write ignore instead of status if pods may use such subnets",
            heading.mapping_advice("status")
        ))
    })
}

fn by_status(heading: &Heading, value: &str) -> Result<Availability, String> {
    let word = comparable(value);
    let cause = || format!("its status is {}", value.to_lowercase());
    if is_in(USABLE, &word) {
        Ok(Availability::Usable)
    } else if is_in(CONTAINERS, &word) {
        Ok(Availability::Container(cause()))
    } else if is_in(RESERVED, &word) || is_in(OUT_OF_SERVICE, &word) {
        Ok(Availability::Withheld(cause()))
    } else {
        Err(format!(
            "the status \"{value:.64}\" in the column {:.64} is unknown; write active if pods may use the subnet, or reserved if they must not",
            heading.text
        ))
    }
}

/// Returns true if a status of the row says that its object is not in service.
pub(super) fn is_out_of_service(cells: &Cells) -> bool {
    cells.left.iter().any(|(heading, value)| {
        heading.column == Column::Status && is_in(OUT_OF_SERVICE, &comparable(value))
    })
}

/// Returns the reason why the addresses of a row are free, or `None` if they may be in use.
pub(super) fn why_free(cells: &Cells) -> Option<String> {
    use Column::{Description, Host, Name, Owner, Status, Tenant};
    let only_says_free = |columns: &[Column]| {
        let mut values = cells
            .left
            .iter()
            .filter(|(heading, _)| columns.contains(&heading.column))
            .map(|(_, value)| *value);
        let first = values.clone().next()?;
        let is_free = values.all(|value| is_in(FREE, &comparable(value)));
        is_free.then(|| first.to_lowercase())
    };
    if has_used_flag(cells) {
        None
    } else if cells.has(Status) {
        only_says_free(&[Status]).map(|word| format!("its status is {word}"))
    } else {
        only_says_free(&[Owner, Tenant, Host, Name, Description])
            .map(|word| format!("it is marked as {word}"))
    }
}

/// Returns true if a column that is not imported, such as "In use", shows that a host has the
/// row's address.
pub(super) fn has_used_flag(cells: &Cells) -> bool {
    let mut unread = cells.left.iter().filter(|(heading, _)| heading.is_unread());
    unread.any(|(heading, value)| {
        let name = normalized_header(&format!("{:.64}", heading.text));
        let is_false = || boolean::parse(value) == Ok(false) || value.eq_ignore_ascii_case("n");
        is_in(USED_FLAGS, &name) && !is_false() || is_in(FREE, &name) && is_false()
    })
}
