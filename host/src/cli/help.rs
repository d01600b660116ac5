//! Groups the commands of `waybill --help` under headings, which clap cannot do by itself.

use std::fmt::Write as _;

use clap::Command;

/// Every visible command is under one heading. Its description comes from its own definition.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Follow and fix deliveries", &["status", "job", "row", "answer", "console"]),
    ("Set up partners", &["partner", "plugin"]),
    ("Run an installation", &["serve", "doctor", "config", "migrate", "database", "purge", "host", "notify", "outbox"]),
    ("Control access", &["login", "logout", "profiles", "token", "tenant", "audit"]),
    ("Learn about Waybill", &["demo", "config-reference", "man", "completions", "help"]),
];

pub(super) const WIDEST: usize = 120;

/// Replaces the program's own help page, and changes nothing else. Clap renders each part, so that it is wrapped and
/// styled like the other pages.
pub(super) fn grouped(program: Command) -> Command {
    let mut built = program.clone();
    // This adds the command `help`.
    built.build();
    let style = *built.get_styles().get_header();

    let mut page = render(built.clone(), "{about-with-newline}\n{usage-heading} {usage}");
    for (heading, names) in GROUPS {
        let members = names.iter().filter_map(|name| built.find_subcommand(name)).enumerate();
        let group = Command::new("waybill")
            .max_term_width(WIDEST)
            .disable_help_subcommand(true)
            .subcommands(members.map(|(position, member)| member.clone().display_order(position)));
        // Writing to a string cannot fail.
        let _ = write!(page, "\n{style}{heading}:{style:#}\n{}", render(group, "{subcommands}"));
    }
    let options = render(built.mut_subcommands(|command| command.hide(true)), "{all-args}");
    program.override_help(format!("{page}\n{options}"))
}

fn render(command: Command, template: &'static str) -> String {
    command.help_template(template).render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_visible_command_is_under_exactly_one_heading() {
        let mut program = crate::cli::Cli::command();
        program.build();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible, "GROUPS must list each visible command once");
    }
}
