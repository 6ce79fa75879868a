//! `berthctl`, the administrator's command line. It calls the servers' `berth.v1` API, and prints
//! the response as a table or as JSON.
//!
//! This crate has the `main` function and most commands, with one file per command in `commands`.
//! Read `commands/eni/list.rs` first, which is a complete command in a few lines. The rest of the
//! program is in three other crates:
//! - `berthctl-common` has the session, errors, options and output that all commands share.
//! - `berthctl-enrich` implements `berthctl enrich`.
//! - `berthctl-import` implements `berthctl import`.
//!
//! This crate knows nothing of the ledger's rules or of Raft's implementation. It never opens a
//! server's data directory, but runs `berthd` for that.
//!
//! The JSON documents are the API's own messages, serialized as `proto/tests/generated/json.rs`
//! describes. A field that has been released must never be renamed.
//!
//! This crate has no library target, because a library would generate code for every derived
//! method, even for unused ones.

// `println!` and `eprintln!` panic if the output pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod commands;
mod help;
mod kubernetes;
#[cfg(test)]
mod tests;
mod typed;

use std::process::ExitCode;
use std::time::Duration;

use crate::commands::version::Version;
use crate::commands::{Arguments, Noun};
use crate::commands::{completion, context};
use crate::kubernetes::{plugin, server_pod, stranded};
use crate::typed::CommandArguments;
use berthctl_common::error::Error;
use berthctl_common::output::listing::Listing;
use berthctl_common::output::pager;
use berthctl_common::output::{Document, Format, note_left_out, note_sentence};
use berthctl_common::session::Session;
use berthctl_common::time::zone;
use clap::{ArgMatches, FromArgMatches};

// Use mimalloc, because `berthctl enrich` spends a quarter of its time in the allocator with
// glibc's malloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit status for a valid command that the server refused or that could not be carried out.
const EXIT_REFUSED: u8 = 1;
/// The interval at which `--watch` repeats a command.
const WATCH_EVERY: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    zone::choose(&context::time_zone());
    completion::complete_if_requested();
    // For an invalid command line, clap exits with status 2.
    let matches = plugin::named(commands::command())
        .try_get_matches()
        .unwrap_or_else(|error| typed::exit(&error));
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            return report_failure(&format!(
                "cannot start the async runtime: {error}; check this machine's free memory and its limit on open files (ulimit -n)"
            ));
        }
    };
    let outcome = runtime.block_on(run(&matches));
    if !matches!(outcome, Ok(true))
        && let Some(cause) = stranded::explain(&matches)
    {
        return report_failure(&cause.to_full_message());
    }
    let outcome = match outcome {
        Err(error) if server_pod::can_help(&matches, &error) => server_pod::check(&error),
        outcome => outcome,
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_REFUSED),
        Err(error) => report_failure(
            &CommandArguments::from_matches(commands::command(), &matches).explain(&error),
        ),
    }
}

fn parsed(matches: &ArgMatches) -> Arguments {
    Arguments::from_arg_matches(matches).unwrap_or_else(|error| error.exit())
}

async fn run(matches: &ArgMatches) -> Result<bool, Error> {
    let Arguments {
        mut connection,
        output,
        noun,
    } = parsed(matches);
    let listing = Listing::from_matches(matches);
    let document = match noun {
        // Run these commands before opening a session. They must work even if the context or the
        // certificate files are missing or invalid.
        Noun::Login(login) => login.run().await?,
        Noun::Context(command) => command.run(&connection)?,
        Noun::Completion(command) => command.run()?,
        Noun::Connectivity(command) => command.run(connection.timeout).await?,
        Noun::Uninstall(command) => command.run(&connection)?,
        Noun::Restore(command) => command.run(&connection).await?,
        Noun::Recover(command) if command.verb.is_none() => {
            command.on_kubernetes(&connection).await?
        }
        Noun::ConnectivityServer(command) => command.run()?,
        Noun::ConnectivityClient(command) => command.run(connection.timeout),
        Noun::Version(command) if command.verb.is_none() && command.client => {
            Version::without_servers(None)
        }
        Noun::Version(command) if command.verb.is_none() => {
            let asked = async {
                context::apply(matches, &mut connection)?;
                let _forwards = plugin::connect(matches, &mut connection)?;
                command.run(&Session::open(&connection, output)?).await
            };
            asked
                .await
                .unwrap_or_else(|error| Version::without_servers(Some(error)))
        }
        noun => {
            context::apply(matches, &mut connection)?;
            let forwards = plugin::connect(matches, &mut connection);
            if let (Err(_), Noun::Import(import)) = (&forwards, &noun)
                && let Some(audit) = import.audit()
            {
                return show(&*audit?, &listing, output);
            }
            let _forwards = forwards?;
            crate::kubernetes::drift_warning::warn(matches, &connection);
            let session = Session::open(&connection, output)?.with_listing(listing.clone());
            let document = noun.run(&session).await?;
            if listing.watch && !document.is_printed() {
                return watch(matches, &session, document).await;
            }
            document
        }
    };
    show(&*document, &listing, output)
}

/// Prints a command's result, through a pager if appropriate. Returns true if the result counts as
/// a success.
fn show(document: &dyn Document, listing: &Listing, output: Format) -> Result<bool, Error> {
    let rendered = listing.render(document, output)?;
    let may_page = listing.pages && matches!(output, Format::Table | Format::Wide);
    if may_page && pager::show(&rendered.text) {
        note_left_out(&rendered.left_out);
    } else {
        rendered.print()?;
    }
    Ok(document.is_success())
}

/// Implements `--watch`: repeats the command, and prints its result whenever it changes. Transient
/// errors, such as those during a leader change, are ignored.
async fn watch(
    matches: &ArgMatches,
    session: &Session,
    mut document: Box<dyn Document>,
) -> Result<bool, Error> {
    let listing = session.listing();
    let format = session.format();
    let mut shown = None;
    loop {
        let mut rendered = listing.render(&*document, format)?;
        // Ignore the revision line when comparing results, because the revision increases with
        // every change in the cluster.
        let lines = rendered
            .text
            .lines()
            .filter(|line| !line.replace('"', "").trim_start().starts_with("revision:"));
        let content = Some((lines.collect::<String>(), rendered.left_out.clone()));
        if shown != content {
            let gap = shown.map_or("", |_| {
                if format == Format::Yaml {
                    "---\n"
                } else {
                    "\n"
                }
            });
            rendered.text.insert_str(0, gap);
            if !rendered.print()? {
                return Ok(true);
            }
            shown = content;
        }
        tokio::time::sleep(WATCH_EVERY).await;
        match parsed(matches).noun.run(session).await {
            Ok(newer) => document = newer,
            Err(error) => error.ignore_if_transient()?,
        }
    }
}

fn report_failure(sentence: &str) -> ExitCode {
    note_sentence(&abridged(sentence));
    ExitCode::from(EXIT_REFUSED)
}

/// Removes the middle of a very long error message, which quotes a long line of some input. The
/// start names the cause, and the end says what to do.
fn abridged(sentence: &str) -> String {
    const END_BYTES: usize = 4_000;
    if sentence.len() <= 2 * END_BYTES {
        return sentence.to_owned();
    }
    let start = &sentence[..sentence.floor_char_boundary(END_BYTES)];
    let end = &sentence[sentence.ceil_char_boundary(sentence.len() - END_BYTES)..];
    format!("{start} … {end}")
}
