//! Rewrites the server's error messages in terms of the command line. For example, it shows
//! `--cooling 3d` where the API says `cooling_ms: 259200000`.
//!
//! To find the argument at fault, we use the API field that the error names, or look for an
//! argument's value in the message. This works automatically if a flag, or its Rust field, has the
//! same name as the API field. Other flags must be listed in [`ALIASES`].

use std::time::Duration;

use berth_client::Error as CallError;
use berth_proto::v1::RefusalCode;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use berthctl_common::error::Error;

/// Maps an API field to the command-line arguments that set it under a different name. Each field
/// is written in the form that [`flag_name`] returns. An alias is only used if the user gave no
/// argument with the field's own name.
const ALIASES: &[(&str, &[&str])] = &[
    ("address", &["ip"]),
    ("addresses", &["address"]),
    ("allocation-type", &["fixed"]),
    ("blocked", &["block-eni"]),
    ("blocked-enis", &["block-eni"]),
    ("cidr", &["exclude", "add-exclude"]),
    ("cloud", &["cloud-id"]),
    ("draining", &["drain"]),
    ("exclusions", &["add-exclude"]),
    ("from", &["since"]),
    ("growth-per-day", &["growth"]),
    ("ipv6-cidr", &["exclude", "add-exclude"]),
    ("max-idle", &["min-idle"]),
    ("namespace-selector", &["namespace-labels", "namespace"]),
    ("network-kind", &["network"]),
    ("pod-selector", &["pod-labels"]),
    ("prefix-length", &["prefix"]),
    ("release", &["fixed"]),
    ("remove", &["tags"]),
    ("reservation", &["range"]),
    ("set", &["tags"]),
    ("to-member-id", &["to"]),
    ("until", &["for"]),
];
/// The API fields that name the object which a command operates on. They correspond to the
/// command's first positional argument.
const SUBJECTS: [&str; 6] = ["name", "vswitch", "pod", "claim", "range", "address"];

/// The arguments of the command that was run, with the values that the user gave for them.
pub struct CommandArguments(Vec<Argument>);

struct Argument {
    id: String,
    /// The argument's long flag, or `None` if it is positional.
    flag: Option<String>,
    /// The text to print before a value of this argument, such as "--cooling ", "NAME " or
    /// "BERTH_TLS_CA=".
    label: String,
    /// The values that the user gave. Empty if the argument was not given.
    values: Vec<String>,
}

type Given<'a> = (&'a Argument, &'a str);

impl CommandArguments {
    pub fn from_matches(mut command: Command, mut matches: &ArgMatches) -> Self {
        command.build();
        let mut command = &command;
        while let Some((name, inner)) = matches.subcommand()
            && let Some(verb) = command.find_subcommand(name)
        {
            command = verb;
            matches = inner;
        }
        let all = command
            .get_arguments()
            .map(|arg| Argument::from_arg(arg, matches));
        Self(all.collect())
    }

    /// Returns the error's message, prefixed with the command-line arguments that caused it if they
    /// can be identified.
    pub fn explain(&self, error: &Error) -> String {
        let sentence = error.to_full_message();
        let explained = match error {
            Error::Call(CallError::Refused(refusal)) if is_about_input(refusal.code()) => {
                self.explain_field(&refusal.field, &sentence)
            }
            // Blame a connection option only if the user gave it as an argument. Otherwise the bad
            // value comes from a saved context.
            Error::Call(CallError::Option { option, .. })
                if !self.given_for_field(option).is_empty() =>
            {
                self.explain_field(option, &sentence)
            }
            Error::Call(_) | Error::Kubectl { .. } => None,
            _ => self.explain_local_error(&sentence),
        };
        let sentence = explained.unwrap_or(sentence);
        match list_command_for(error) {
            Some(noun) if !sentence.contains("; ") => {
                format!("{sentence}; see `berthctl {noun} list`")
            }
            _ => sentence,
        }
    }

    fn explain_field(&self, field: &str, sentence: &str) -> Option<String> {
        let stripped = sentence.strip_prefix(&format!("{field}: "));
        let reason = stripped.unwrap_or(sentence);
        // Search for argument values only before the first semicolon. The rest of the message is
        // advice, whose examples could match by accident.
        let cause = reason.split("; ").next().unwrap_or(reason);
        // If the message is about the cluster's name, blame `--cluster`. The error's field would
        // not identify that flag, because commands combine the cluster and the object's name into a
        // single API field.
        let cluster = Some(self.given_for_field("cluster"))
            .filter(|_| cause.starts_with("cluster "))
            .filter(|given| !given.is_empty());
        let mut blamed = cluster.unwrap_or_else(|| self.given_for_field(field));
        let cited: Vec<_> = self
            .given()
            .filter(|(_, value)| is_cited(cause, value))
            .collect();
        // Narrow the blame down to the arguments whose value appears in the message. This is needed
        // if the message does not start with the field's name. The field is then only a kind of
        // object, such as "vswitch", and several arguments could name one.
        let is_another = stripped.is_none() && !cited.is_empty();
        if is_another || blamed.iter().any(|(_, value)| has_word(cause, value)) {
            blamed.retain(|(_, value)| has_word(cause, value));
        }
        let is_found = !blamed.is_empty();
        blamed.extend(cited);
        blamed.retain(|(argument, value)| argument.flag.is_some() || !has_word(cause, value));
        let reason = self.with_flags(&with_readable_durations(field, reason));
        // If the error is about a flag that was not given, put that flag's name before the message.
        let missing = self.flag(field).filter(|_| stripped.is_some() && !is_found);
        let reason = missing.map_or(reason.clone(), |flag| format!("{flag}: {reason}"));
        (is_found || !blamed.is_empty() || self.flag(field).is_some())
            .then(|| prefix_with_arguments(&blamed, &reason))
    }

    /// Prefixes an error that berthctl itself produced with the arguments that caused it. We can
    /// identify them because such a message either starts with the flag or quotes its value.
    fn explain_local_error(&self, sentence: &str) -> Option<String> {
        if let Some((flag, _)) = sentence
            .strip_prefix("--")
            .and_then(|rest| rest.split_once(": "))
        {
            return self.explain_field(flag, &sentence["--".len()..]);
        }
        let cause = sentence.split("; ").next()?;
        let is_quoted = |value: &str| {
            // For `--sort-by -FIELD` and `--filter FIELD=VALUE`, the message quotes only the field,
            // so look for that too.
            let field = value
                .split(['=', '!', '<', '>', '~'])
                .next()
                .unwrap_or(value);
            [value, field.trim_start_matches('-')]
                .iter()
                .any(|text| cause.contains(&format!("{text:?}")))
                || cause.starts_with(&format!("{value} cannot be "))
        };
        let blamed = self.given().filter(|(argument, value)| {
            argument.flag.is_some() && !cause.contains(&argument.label) && is_quoted(value)
        });
        Some(prefix_with_arguments(&blamed.collect::<Vec<_>>(), sentence))
    }

    fn given(&self) -> impl Iterator<Item = Given<'_>> {
        self.0.iter().flat_map(|argument| {
            argument
                .values
                .iter()
                .map(move |value| (argument, value.as_str()))
        })
    }

    /// Returns the arguments and values that the user gave for the API field `field`.
    fn given_for_field(&self, field: &str) -> Vec<Given<'_>> {
        let name = flag_name(field);
        let named = |names: &[&str]| -> Vec<Given<'_>> {
            self.given()
                .filter(|(argument, _)| names.iter().any(|name| argument.is(name)))
                .collect()
        };
        let aliases = ALIASES
            .iter()
            .find(|(aliased_field, _)| *aliased_field == name);
        let is_subject = SUBJECTS.contains(&name.as_str()) && self.flag(field).is_none();
        let subject = self
            .given()
            .find(|(argument, _)| is_subject && argument.flag.is_none());
        let choices = [
            named(&[&name]),
            named(aliases.map_or(&[], |(_, names)| names)),
            Vec::from_iter(subject),
        ];
        choices
            .into_iter()
            .find(|given| !given.is_empty())
            .unwrap_or_default()
    }

    /// Returns this command's flag for the API field `field`, followed by its value if exactly one
    /// was given.
    fn flag(&self, field: &str) -> Option<String> {
        let argument = self
            .0
            .iter()
            .find(|argument| argument.is(&flag_name(field)))?;
        let flag = argument.flag.as_ref()?;
        Some(match argument.values.as_slice() {
            [value] => shown(argument, value),
            _ => format!("--{flag}"),
        })
    }

    /// Replaces API field names inside a message with the corresponding flags, as in "required when
    /// reclaim_batch is set".
    fn with_flags(&self, reason: &str) -> String {
        let word = |word: &str| {
            let field = word.trim_end_matches([',', ';', ':']);
            let is_field = field.contains('_') && self.given().all(|(_, value)| value != field);
            match self.flag(field).filter(|_| is_field) {
                Some(flag) => word.replacen(field, &flag, 1),
                None => word.to_owned(),
            }
        };
        reason.split(' ').map(word).collect::<Vec<_>>().join(" ")
    }
}

impl Argument {
    fn from_arg(arg: &Arg, matches: &ArgMatches) -> Self {
        let id = arg.get_id().as_str();
        let raw = matches.try_get_raw(id).ok().flatten();
        let source = raw.as_ref().and_then(|_| matches.value_source(id));
        let is_given = source != Some(ValueSource::DefaultValue) && arg.get_action().takes_values();
        let values = raw.filter(|_| is_given).into_iter().flatten();
        let variable = arg
            .get_env()
            .filter(|_| source == Some(ValueSource::EnvVariable));
        let label = match (variable, arg.get_long(), arg.get_value_names()) {
            (Some(variable), ..) => format!("{}=", variable.to_string_lossy()),
            (_, Some(flag), _) => format!("--{flag} "),
            (_, _, Some([name, ..])) => format!("{name} "),
            _ => String::new(),
        };
        Self {
            id: flag_name(id),
            flag: arg.get_long().map(str::to_owned),
            label,
            values: values
                .map(|value| value.to_string_lossy().into_owned())
                .collect(),
        }
    }

    fn is(&self, name: &str) -> bool {
        self.id == name || self.flag.as_deref() == Some(name)
    }
}

/// Prints a clap error and exits with its status. Rust's messages about numbers, such as "0 is not
/// in 1..=500", are replaced with plain English.
pub fn exit(error: &clap::Error) -> ! {
    let cause = std::error::Error::source(error)
        .map(ToString::to_string)
        .unwrap_or_default();
    let bounds = cause.split_once(" is not in ");
    let words = match (
        bounds.and_then(|(_, range)| range.split_once("..")),
        cause.as_str(),
    ) {
        (Some((least, most)), _) => match most.strip_prefix('=') {
            Some(most) => format!("it must be from {least} to {most}"),
            None => format!("it must be at least {least}"),
        },
        (_, "invalid digit found in string" | "cannot parse integer from empty string") => {
            "write a whole number".to_owned()
        }
        (_, "invalid float literal") => "write a number".to_owned(),
        (_, "number too large to fit in target type") => "write a smaller number".to_owned(),
        _ => error.exit(),
    };
    berth_conventions::output::note(error.to_string().replace(&cause, &words).trim_end());
    std::process::exit(error.exit_code())
}

/// If `error` says that an object was not found, returns the subcommand that lists objects of that
/// kind. For example, it returns "pool" for a node pool, as in `berthctl pool list`.
fn list_command_for(error: &Error) -> Option<&str> {
    let Error::Call(CallError::Refused(refusal)) = error else {
        return None;
    };
    match refusal.field.as_str() {
        _ if refusal.code() != RefusalCode::NotFound => None,
        "node pool" => Some("pool"),
        "podnetworking" => Some("policy"),
        "bgp peer" => Some("bgp"),
        "acknowledgement of" => Some("finding"),
        "revocation of" => Some("identity"),
        noun @ ("vswitch" | "node" | "claim" | "claim template" | "quota" | "member"
        | "reservation" | "eni") => Some(noun),
        _ => None,
    }
}

/// Returns true if a refusal with this `code` is caused by the user's input. The other codes are
/// about the cluster's state or the caller's permissions, regardless of the arguments.
fn is_about_input(code: RefusalCode) -> bool {
    use RefusalCode::{
        AddressInUse, AlreadyExists, Invalid, Membership, NotFound, OutOfRange, Overlap,
    };
    matches!(
        code,
        AddressInUse | AlreadyExists | Invalid | Membership | NotFound | OutOfRange | Overlap
    )
}

/// Converts an API field name to the name that its flag would have. For example, "ipv4.cidr"
/// becomes "cidr", and "until_wall_ms" becomes "until".
fn flag_name(field: &str) -> String {
    let name = field.replace(['_', '.'], "-");
    let name = ["change-", "attachment-", "default-", "ipv4-", "outside-"]
        .iter()
        .fold(name.as_str(), |name, start| name.trim_start_matches(start));
    name.trim_end_matches("-ms")
        .trim_end_matches("-wall")
        .to_owned()
}

fn has_word(text: &str, value: &str) -> bool {
    let mut words = text.split([' ', ',', '(', ')']);
    text.contains(&format!("{value:?}"))
        || !value.is_empty() && words.any(|word| word.trim_end_matches(':') == value)
}

/// Returns true if `text` definitely refers to `value`. A plain word or number could appear in
/// `text` by chance, like the "a" of `--zone a`. Such a value only counts if `text` says that it
/// "does not exist".
fn is_cited(text: &str, value: &str) -> bool {
    let text = text.split(" such as ").next().unwrap_or(text);
    let is_common = value.chars().all(char::is_alphabetic) || value.chars().all(char::is_numeric);
    text.contains(&format!(" {value} does not exist")) || !is_common && has_word(text, value)
}

/// Rewrites an error message about a field that is in milliseconds. A duration is shown as users
/// type it, such as `3d`. If the field is a timestamp, the raw number is removed from the message.
fn with_readable_durations(field: &str, reason: &str) -> String {
    let number = reason
        .split_once(' ')
        .filter(|(first, _)| first.parse::<u64>().is_ok());
    let Some((_, rest)) = number.filter(|_| field.ends_with("_ms")) else {
        return reason.to_owned();
    };
    if field.ends_with("_wall_ms") {
        let cause = rest.split("; ").next().unwrap_or(rest);
        return format!("the time {cause}; choose an earlier one");
    }
    let word = |word: &str| match word.parse() {
        Ok(ms) => humantime::format_duration(Duration::from_millis(ms)).to_string(),
        Err(_) => word.to_owned(),
    };
    let words: Vec<String> = rest.split(' ').map(word).collect();
    format!("the duration {}", words.join(" "))
}

/// Formats an argument with its value as on the command line, with quotes if a shell would need
/// them.
fn shown(argument: &Argument, value: &str) -> String {
    let is_bare = |c: char| c.is_alphanumeric() || "-_./:=@,+%".contains(c);
    if !value.is_empty() && value.chars().all(is_bare) {
        format!("{}{value}", argument.label)
    } else {
        format!("{}'{value}'", argument.label)
    }
}

fn prefix_with_arguments(blamed: &[Given<'_>], reason: &str) -> String {
    let mut all: Vec<String> = Vec::new();
    for (argument, value) in blamed {
        let text = shown(argument, value);
        if !all.contains(&text) {
            all.push(text);
        }
    }
    if all.is_empty() {
        reason.to_owned()
    } else {
        format!("{}: {reason}", all.join(" "))
    }
}
