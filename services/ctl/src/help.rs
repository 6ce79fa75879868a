//! Builds the top-level help page, which groups the commands by task. clap itself can only show a
//! single flat list of commands.

use clap::Command;

/// The title and the commands of each group in the help. Commands that are easily confused are
/// listed next to each other.
const GROUPS: &[(&str, &str)] = &[
    (
        "See what is wrong",
        "status finding check explain refusals console",
    ),
    ("Find who had an address", "whohas holdings history enrich"),
    (
        "Manage addresses",
        "vswitch allocation claim reservation quota policy import",
    ),
    ("Plan capacity", "top forecast capacity plan"),
    (
        "Route and test traffic",
        "bgp connectivity trace flows denials",
    ),
    (
        "Manage nodes and the cloud",
        "node session pool eni job cloud facts operator",
    ),
    (
        "Run the servers",
        "member raft version snapshot restore recover uninstall",
    ),
    ("Set up access", "login identity context completion"),
];

/// Returns the title and the subcommands of each group in the help.
pub fn groups(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    GROUPS.iter().map(|(title, names)| {
        let commands = names
            .split(' ')
            .filter_map(|name| root.find_subcommand(name));
        (*title, commands.collect())
    })
}

/// Replaces the flat list of commands in the help of `root` with the grouped list.
pub fn grouped(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (title, commands) in groups(&root) {
        template += &format!("\n{header}{title}:{header:#}\n");
        for command in commands {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            template += &format!("  {literal}{name:<12}{literal:#}  {about}");
            template.extend(
                command
                    .get_visible_aliases()
                    .map(|alias| format!(" [alias: {alias}]")),
            );
            template.push('\n');
        }
    }
    template += "\nRun `{bin} help COMMAND` for a command's options and examples.\n";
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::Command;

    /// The commands that the help does not list exactly once.
    fn misplaced(mut root: Command) -> Vec<String> {
        let visible = root.get_subcommands().filter(|one| !one.is_hide_set());
        let mut names: Vec<String> = visible.map(|one| one.get_name().to_owned()).collect();
        let help = root.render_help().to_string();
        names.retain(|name| help.matches(&format!("\n  {name} ")).count() != 1);
        names
    }

    /// Promise: the help lists every command in one group. A command without a group is noticed (the control).
    #[test]
    fn every_command_has_a_group() {
        let root = crate::commands::command();
        let missing = misplaced(root.clone());
        assert!(missing.is_empty(), "put {missing:?} into one of GROUPS");
        let extended = super::grouped(root.subcommand(Command::new("new")));
        assert_eq!(misplaced(extended), ["new"]);
    }
}
