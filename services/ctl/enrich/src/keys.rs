//! Finds the keys that describe a network connection in a log record. It works for any syntax:
//! table columns, `key=value` pairs, JSON, or JSON inside a string.

use super::fields::Field;

/// The maximum number of letters in a key's name. A longer name cannot be one of the recognized
/// keys.
const NAME_LETTERS_MAX: usize = 32;

/// The meaning of a log key that describes a network connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key {
    Start,
    End,
    /// The connection's duration. Contains the unit in nanoseconds if the key's name implies one.
    Duration(Option<u64>),
    Source,
    Destination,
    SourcePort,
    DestinationPort,
    /// A port that could belong to either side of the connection.
    Port,
    /// The `event` object of the Elastic Common Schema, in which durations are given in
    /// nanoseconds.
    Event,
    /// Zeek's key for the source address (`id.orig_h`). It also tells us that this is a Zeek log,
    /// in which the timestamp is the start of the connection.
    Originator,
    /// A key that is typical of firewall logs, such as `action`.
    Firewall,
}

/// Calls `found` for each recognized key in `columns` and `text`, in order.
///
/// For a key in `text`, we do not know where its value ends. So `found` gets everything from the
/// start of the value to the end of `text`.
pub fn scan<'a>(text: &'a [u8], columns: &[Field<'a>], mut found: impl FnMut(Key, Field<'a>)) {
    for column in columns {
        if let Some(key) = key(column.name) {
            found(key, *column);
        }
    }
    let mut at = 0;
    while at < text.len() {
        let start = at;
        while at < text.len()
            && matches!(text[at], b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'.' | b'-')
        {
            at += 1;
        }
        if at - start >= 3
            && text[start].is_ascii_alphabetic()
            && let Some(value) = value(&text[start..at], &text[at..])
            && let Some(key) = key(&text[start..at])
        {
            found(key, Field::new(&text[start..at], value));
        }
        // PostgreSQL's key has two words, as in `disconnection: session time: 0:02:14.250`.
        if &text[start..at] == b"session"
            && let Some(value) = text[at..].strip_prefix(b" time: ")
        {
            found(
                Key::Duration(Some(1_000_000_000)),
                Field::new(b"session time", value),
            );
        }
        // Skip a URL's query parameters. The client chooses them freely, so they do not describe
        // the connection.
        if matches!(text.get(at), Some(b'?' | b'&')) {
            let is_in_url = |byte: &&u8| !b" \t\",|".contains(byte);
            at += text[at..].iter().take_while(is_in_url).count();
        }
        at += 1;
    }
}

/// Returns the text that follows a key's `name` and its separator, or `None` if there is no
/// separator. A space counts as the separator only for Cisco's `duration 0:02:14` and sshd's
/// `port 22`.
fn value<'a>(name: &[u8], rest: &'a [u8]) -> Option<&'a [u8]> {
    let skip = |mut bytes: &'a [u8], skipped: &[u8]| {
        while let [first, more @ ..] = bytes
            && skipped.contains(first)
        {
            bytes = more;
        }
        bytes
    };
    match skip(rest, b"\\\"") {
        [b'=' | b':', value @ ..] => Some(skip(value, b" \\\"")),
        [b' ', value @ ..] if name.eq_ignore_ascii_case(b"duration") || name == b"port" => {
            Some(value)
        }
        _ => None,
    }
}

/// Looks up the meaning of a key by its name. If a dotted name such as `netflow.first_switched` is
/// not recognized, its last component is tried.
fn key(name: &[u8]) -> Option<Key> {
    let last_part = || {
        name.rsplit(|byte| *byte == b'.')
            .next()
            .filter(|part| part.len() < name.len())
    };
    by_letters(name).or_else(|| by_letters(last_part()?))
}

fn by_letters(name: &[u8]) -> Option<Key> {
    let mut letters = [0; NAME_LETTERS_MAX];
    let mut length = 0;
    for letter in name {
        if letter.is_ascii_alphabetic() {
            *letters.get_mut(length)? = letter.to_ascii_lowercase();
            length += 1;
        }
    }
    Some(match &letters[..length] {
        b"start"
        | b"starttime"
        | b"starttimestamp"
        | b"startedat"
        | b"startutc"
        | b"begin"
        | b"begintime"
        | b"stime"
        | b"sessionstart"
        | b"sessionstarttime"
        | b"panossessionstarttime"
        | b"flowstart"
        | b"flowstarttime"
        | b"flowstartseconds"
        | b"flowstartmilliseconds"
        | b"timeflowstart"
        | b"timeflowstartns"
        | b"timeflowstartms"
        | b"first"
        | b"firstseen"
        | b"firstswitched"
        | b"firstpacketsecond"
        | b"firstpackettime"
        | b"tlsconnectioncreationtime"
        | b"requestcreationtime" => Key::Start,
        b"end"
        | b"endtime"
        | b"endtimestamp"
        | b"stoptime"
        | b"etime"
        | b"flowend"
        | b"flowendtime"
        | b"flowendseconds"
        | b"flowendmilliseconds"
        | b"timeflowend"
        | b"timeflowendns"
        | b"timeflowendms"
        | b"last"
        | b"lastseen"
        | b"lastswitched" => Key::End,
        b"duration"
        | b"dur"
        | b"elapsed"
        | b"elapsedtime"
        | b"connectionduration"
        | b"sessionduration"
        | b"flowduration" => Key::Duration(None),
        b"durations" | b"durationsec" | b"durationseconds" | b"elapsedtimesec" | b"sessiontime"
        | b"acctsessiontime" | b"requesttime" => Key::Duration(Some(1_000_000_000)),
        b"durationms" | b"durationmsec" | b"durationmillis" | b"elapsedms" | b"cdur" => {
            Key::Duration(Some(1_000_000))
        }
        b"durationns" | b"eventduration" => Key::Duration(Some(1)),
        b"src" | b"srcip" | b"srcaddr" | b"source" | b"sourceip" | b"sourceaddress"
        | b"sourceipvaddress" | b"saddr" => Key::Source,
        b"dst"
        | b"dstip"
        | b"dstaddr"
        | b"dest"
        | b"destip"
        | b"destination"
        | b"destinationip"
        | b"destinationaddress"
        | b"destinationipvaddress"
        | b"daddr"
        | b"idresph" => Key::Destination,
        b"spt" | b"sport" | b"srcport" | b"sourceport" | b"sourcetransportport" | b"idorigp" => {
            Key::SourcePort
        }
        b"dpt"
        | b"dport"
        | b"dstport"
        | b"destport"
        | b"destinationport"
        | b"destinationtransportport"
        | b"idrespp" => Key::DestinationPort,
        b"port" | b"serverport" | b"localport" | b"service" => Key::Port,
        b"action" | b"act" | b"fw" | b"logid" | b"policyid" => Key::Firewall,
        b"event" => Key::Event,
        b"idorigh" => Key::Originator,
        _ => return None,
    })
}

/// Parses the decimal number at the start of `value`, and returns it with the remaining bytes.
pub fn number(value: &[u8]) -> Option<(f64, &[u8])> {
    let length = value
        .iter()
        .take_while(|byte| byte.is_ascii_digit() || **byte == b'.')
        .count();
    let (digits, rest) = value.split_at(length);
    Some((str::from_utf8(digits).ok()?.parse().ok()?, rest))
}
