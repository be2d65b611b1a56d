//! Completion scripts for shells. clap writes them, and these additions ask the agent for the names of objects.

use anyhow::Context as _;
use clap::CommandFactory as _;

use crate::arguments::{Arguments, Shell};

/// Each kind of object, the field with its name, and the subcommands that take such names.
const NAMED: [(&str, &str, &[&str]); 3] = [
    ("network", ".Name", &["inspect", "update", "rm"]),
    ("service", ".Name", &["inspect", "ps", "update", "rm"]),
    (
        "node",
        ".Hostname",
        &["inspect", "ps", "update", "promote", "demote", "rm"],
    ),
];

/// Other commands, each with the kind of object that it takes.
const OTHERS: [(&str, &str); 2] = [("graph", "network"), ("explain", "service")];

pub(crate) fn completions(shell: Shell) -> anyhow::Result<String> {
    let generator = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(generator, &mut Arguments::command(), "overlay", &mut script);
    let script =
        String::from_utf8(script).context("BUG: the completion script is not valid UTF-8")?;
    Ok(match shell {
        Shell::Bash => bash(&script),
        Shell::Zsh => zsh(&script),
        Shell::Fish => script + &fish(),
    })
}

/// The words of each command that takes names, and the command that lists these names.
fn commands() -> impl Iterator<Item = (String, String)> {
    NAMED.into_iter().flat_map(|(kind, field, verbs)| {
        let list = format!("overlay {kind} ls --format '{{{{{field}}}}}' 2>/dev/null");
        let own = verbs.iter().map(move |verb| format!("{kind} {verb}"));
        let others = OTHERS.into_iter().filter(move |(_, taken)| *taken == kind);
        own.chain(others.map(|(command, _)| command.to_owned()))
            .map(move |words| (words, list.clone()))
    })
}

/// The branches of a `case` over the words before the cursor, which put the names into `names`.
fn branches() -> String {
    let branch = |(words, list)| format!("        '{words} '*) names=$({list}) ;;\n");
    commands().map(branch).collect()
}

fn bash(script: &str) -> String {
    let wrapper = format!(
        r#"_overlay_with_names() {{
    local names='' name current=${{COMP_WORDS[COMP_CWORD]}}
    [[ $current == -* || ${{COMP_WORDS[COMP_CWORD-1]}} == --* ]] || case "${{COMP_WORDS[*]:1:COMP_CWORD-1}} " in
{}    esac
    [[ -n $names ]] || {{ _overlay "$@"; return; }}
    COMPREPLY=()
    while read -r name; do [[ $name != "$current"* ]] || COMPREPLY+=("$name"); done <<<"$names"
}}
"#,
        branches()
    );
    wrapper + &script.replace("complete -F _overlay ", "complete -F _overlay_with_names ")
}

/// The function `_overlay` is the entry point, so the addition goes into it.
fn zsh(script: &str) -> String {
    let start = format!(
        r#"_overlay() {{
    local names=''
    [[ $PREFIX == -* || ${{words[CURRENT-1]}} == --* ]] || case "${{words[2,CURRENT-1]}} " in
{}    esac
    [[ -z $names ]] || {{ compadd -- ${{(f)names}}; return; }}
"#,
        branches()
    );
    script.replacen("_overlay() {\n", &start, 1)
}

fn fish() -> String {
    let line = |(words, list): (String, String)| {
        let condition = match words.split_once(' ') {
            Some((kind, verb)) => format!("{kind}; and __fish_seen_subcommand_from {verb}"),
            None => words,
        };
        format!(
            "complete -c overlay -n \"__fish_overlay_using_subcommand {condition}\" -f -a \"({list})\"\n"
        )
    };
    commands().map(line).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn bash_completes_names_and_commands() {
        let complete = |line: &str| {
            let script = format!(
                "{}\noverlay() {{ echo \"$1-one\"; echo other; }}; COMP_WORDS=({line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
                _overlay_with_names overlay \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"; echo -n \"${{COMPREPLY[*]}}\"",
                completions(Shell::Bash).unwrap()
            );
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, script).unwrap();
            String::from_utf8(
                Command::new("bash")
                    .arg(file.path())
                    .output()
                    .unwrap()
                    .stdout,
            )
            .unwrap()
        };

        assert_eq!(complete("overlay service ps ''"), "service-one other");
        assert_eq!(complete("overlay graph net"), "network-one");
        assert_eq!(complete("overlay service insp"), "inspect");
        assert_eq!(complete("overlay service ps --no-t"), "--no-trunc");
    }
}
