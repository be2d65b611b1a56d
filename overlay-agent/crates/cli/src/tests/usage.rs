//! The grammar.

use std::process::ExitCode;

use clap::CommandFactory as _;

use super::{assert_wrong, parse};
use crate::{
    arguments::{Arguments, Verb},
    run::Run,
};

#[test]
fn the_grammar_is_sound() {
    Arguments::command().debug_assert();
}

#[test]
fn wrong_usage_is_explained_by_clap() {
    for (line, part) in [
        ("overlay", "Usage: overlay"),
        ("overlay fly", "unrecognized subcommand 'fly'"),
        ("overlay run -- true", "--network <NETWORK>"),
        ("overlay run --network blue", "<COMMAND>..."),
        (
            "overlay run --network blue --network blue -- true",
            "network blue is specified more than once",
        ),
        (
            "overlay run --network a --network b --ip 10.0.0.1 -- true",
            "--ip and --mac require exactly one",
        ),
        ("overlay attach --netns x --network blue", "--name <NAME>"),
        (
            "overlay attach --netns x --network b --name c --ip ten",
            "invalid value 'ten'",
        ),
        (
            "overlay attach --netns x --network b --name c --mac zz",
            "invalid MAC address `zz`",
        ),
        (
            "overlay attach --netns x --network b --name a~b",
            "--name: invalid name `a b`",
        ),
        (
            "overlay run --network b --name /x -- true",
            "--name: invalid name `/x`",
        ),
        ("overlay detach", "<ENDPOINT>..."),
        ("overlay endpoint inspect", "<NAME>..."),
        (
            "overlay status --format yaml",
            "--format: invalid format `yaml`",
        ),
        (
            "overlay completions powershell",
            "possible values: bash, zsh, fish",
        ),
    ] {
        assert_wrong(line, part);
    }
}

#[test]
fn dockers_words_are_answered_with_ours() {
    for (line, part) in [
        ("overlay ps -a", "error: `ps`: use `overlay endpoint ls`"),
        ("overlay --run-dir /x stop web", "`overlay detach NAME`"),
        (
            "overlay exec -it web sh",
            "use `nsenter --net=PATH COMMAND`",
        ),
        (
            "overlay logs web",
            "`logs`: overlay does not store container logs",
        ),
        ("overlay pull nginx", "use `overlay run --network NETWORK"),
        ("overlay run -it alpine", "`-i`: omit this option"),
        (
            "overlay run -d --network b nginx",
            "`systemd-run overlay run …`",
        ),
        (
            "overlay service scale web=3",
            "`scale`: overlay does not start",
        ),
        (
            "overlay service create --replicas 3 --name web nginx",
            "`--replicas`: overlay does not start service tasks",
        ),
        (
            "overlay service create --name web nginx",
            "`nginx`: overlay does not start service tasks",
        ),
        (
            "overlay network create --scope=swarm b",
            "`--scope`: omit this option",
        ),
        (
            "overlay network create --config-only b",
            "set the options on each network",
        ),
        (
            "overlay network create -d bridge b",
            "`bridge`: only overlay networks are supported",
        ),
        (
            "overlay network connect --alias db b web",
            "`--alias`: omit this option",
        ),
        // What Docker does not have either is left to clap.
        ("overlay network ps", "unrecognized subcommand 'ps'"),
        (
            "overlay network create --colour b",
            "unexpected argument '--colour'",
        ),
        ("overlay network create a b", "unexpected argument 'b'"),
        ("overlay network create -d blue b", "invalid value 'blue'"),
    ] {
        assert_wrong(line, part);
    }
}

#[test]
fn inspect_has_a_short_option_for_its_format() {
    for noun in ["endpoint", "network", "service", "node"] {
        for option in ["-f", "--format", "--format=", "-f="] {
            let space = if option.ends_with('=') { "" } else { " " };
            let typed = parse(&format!(
                "overlay {noun} inspect a {option}{space}{{{{.Name}}}}"
            ));
            assert_eq!(typed.unwrap().format.as_deref(), Some("{{.Name}}"));
        }
        let before = parse(&format!("overlay --format json {noun} inspect a"));
        assert_eq!(before.unwrap().format.as_deref(), Some("json"));
    }
}

#[test]
fn wrong_usage_has_its_own_status() {
    for (line, status) in [
        ("overlay fly", 2),
        ("overlay node update a", 2),
        ("overlay status --format yaml", 2),
        ("overlay --help", 0),
    ] {
        let code = crate::main(line.split(' ').map(Into::into));
        assert_eq!(code, ExitCode::from(status), "{line}");
    }
}

#[test]
fn every_command_has_help_and_is_completed() {
    let mut script = Vec::new();
    let mut root = Arguments::command();
    clap_complete::generate(
        clap_complete::Shell::Bash,
        &mut root,
        "overlay",
        &mut script,
    );
    let script = String::from_utf8(script).unwrap();
    let mut names = Vec::new();
    for noun in root.get_subcommands() {
        for verb in noun.get_subcommands() {
            let name = format!("{} {}", noun.get_name(), verb.get_name());
            assert!(verb.get_about().is_some(), "{name}");
            for argument in verb.get_arguments() {
                assert!(
                    argument.get_help().is_some(),
                    "{name} {}",
                    argument.get_id()
                );
            }
            if noun.get_name() != "help" && verb.get_name() != "help" {
                let function = name.replace(['-', ' '], "__subcmd__");
                assert!(script.contains(&function), "{name}");
                names.push(name);
            }
        }
    }
    for name in ["swarm join-token", "node promote", "network prune"] {
        assert!(names.iter().any(|one| one == name), "{name}: {names:?}");
    }
}

#[test]
fn a_commands_own_options_are_its_own() {
    for line in [
        "overlay run --network blue --name w -- ls --format json -l",
        "overlay run --network blue --name w ls --format json -l",
    ] {
        let Arguments { verb, format, .. } = parse(line).unwrap();
        let Verb::Run(typed) = verb else {
            panic!("not run: {line}");
        };
        let run = Run::try_from(typed).unwrap();
        assert_eq!(run.name.as_deref(), Some("w"));
        assert_eq!(run.program, "ls");
        assert_eq!(run.arguments, ["--format", "json", "-l"]);
        assert_eq!(format, None);
    }
}
