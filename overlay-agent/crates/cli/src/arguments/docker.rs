//! Docker commands and options that `overlay` does not have, and their alternatives.

use std::ffi::OsString;

use clap::{
    CommandFactory as _,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::{Arguments, invalid};

const CONTAINERS: &str = "use `overlay endpoint ls` to list this node's containers, or `overlay service ps SERVICE` to list a service's \
     tasks";
const END: &str = "overlay does not stop containers; stop the command itself, or use `overlay detach NAME` to disconnect it from \
     its networks";
const IMAGES: &str = "overlay has no images; use `overlay run --network NETWORK -- COMMAND` for a program on this host, or `overlay \
     attach` for a Docker container";
const LOGS: &str =
    "overlay does not store container logs; the output goes to wherever `overlay run` was started";
const TASKS: &str = "overlay does not start service tasks; start each one with `overlay run --service SERVICE -- COMMAND`";

/// Matches any positional argument in [`WORDS`].
const ARGUMENT: &str = "IMAGE";

/// Clap's errors about an unknown word, each with the context that contains the word.
const UNKNOWN: [(ErrorKind, ContextKind); 3] = [
    (ErrorKind::InvalidSubcommand, ContextKind::InvalidSubcommand),
    (ErrorKind::UnknownArgument, ContextKind::InvalidArg),
    (ErrorKind::InvalidValue, ContextKind::InvalidValue),
];

/// The subcommand of `overlay`, Docker's words for it, and the hint.
const WORDS: &[(&str, &str, &str)] = &[
    ("", "ps container", CONTAINERS),
    ("", "stop kill rm", END),
    (
        "",
        "start restart",
        "overlay does not keep stopped containers; use `overlay run` again",
    ),
    ("", "pull push build image images create", IMAGES),
    ("", "logs", LOGS),
    (
        "",
        "exec",
        "use `nsenter --net=PATH COMMAND`; `overlay endpoint inspect -f '{{.Netns}}' NAME` prints the path",
    ),
    (
        "",
        "inspect",
        "use `overlay endpoint inspect`, `overlay network inspect`, `overlay service inspect` or `overlay node \
         inspect`",
    ),
    (
        "",
        "port",
        "use `overlay endpoint inspect -f '{{json .Ports}}' NAME`",
    ),
    ("", "enable-plugin install up init", "use `overlay setup`"),
    (
        "",
        "disable-plugin uninstall",
        "this is a command of the program `overlay-agent`",
    ),
    ("", "info system", "use `overlay status`"),
    ("", "version", "use `overlay --version`"),
    (
        "",
        "events",
        "use `overlay monitor` for dropped packets, or `overlay top` for a live overview",
    ),
    (
        "",
        "stack compose",
        "use `overlay network create` and `overlay service create` for each network and service",
    ),
    (
        "",
        "volume secret config",
        "overlay only manages networking; use Docker for this",
    ),
    (
        "run",
        "-i -t --interactive --tty",
        "omit this option; the command inherits the terminal of `overlay run`",
    ),
    (
        "run",
        "-d --detach",
        "`overlay run` stays in the foreground; use `systemd-run overlay run …` to run it in the background",
    ),
    (
        "run",
        "--rm",
        "omit this option; everything is removed when the command exits",
    ),
    (
        "run",
        "-v --volume --mount",
        "omit this option; the command can access this host's files",
    ),
    (
        "run",
        "-e --env",
        "use `-- env NAME=VALUE COMMAND`; the command also inherits the environment of `overlay run`",
    ),
    ("service", "scale", TASKS),
    ("service", "logs", LOGS),
    (
        "service",
        "rollback",
        "use `overlay service update` with the previous options",
    ),
    (
        "service create",
        "IMAGE --replicas --mode --constraint -d --detach -e --env --mount",
        TASKS,
    ),
    (
        "service update",
        "--replicas --image --force -d --detach",
        TASKS,
    ),
    (
        "network connect",
        "--alias",
        "omit this option; a container keeps the aliases set by `overlay attach --alias`",
    ),
    (
        "network create",
        "bridge host ipvlan macvlan none",
        "only overlay networks are supported; use `docker network create`",
    ),
    (
        "network create",
        "--scope",
        "omit this option; networks are always swarm-scoped",
    ),
    (
        "network create",
        "--config-only --config-from",
        "copying a network's configuration is not supported; set the options on each network",
    ),
    (
        "network create",
        "--ipam-driver --ipam-opt",
        "omit this option; use --subnet, --ip-range and --gateway to control address allocation",
    ),
];

/// Explains a word that clap does not know, if it is Docker's.
pub(super) fn explained(error: clap::Error, typed: &[OsString]) -> clap::Error {
    let mut unknown = UNKNOWN.iter();
    let Some((kind, context)) = unknown.find(|(kind, _)| *kind == error.kind()) else {
        return error;
    };
    let Some(ContextValue::String(word)) = error.get(*context) else {
        return error;
    };
    let is_argument = *kind == ErrorKind::UnknownArgument && !word.starts_with('-');
    let known = if is_argument { ARGUMENT } else { word };
    let command = command(typed, word);
    let mut words = WORDS.iter();
    let path = command.join(" ");
    match words.find(|(of, words, _)| *of == path && words.split(' ').any(|one| one == known)) {
        Some((_, _, answer)) => invalid(&command, format!("`{word}`: {answer}")),
        None => error,
    }
}

/// The subcommand that precedes a word, such as `service create`.
fn command<'a>(typed: &'a [OsString], word: &str) -> Vec<&'a str> {
    let root = Arguments::command();
    let mut command = &root;
    let mut names = Vec::new();
    let before = typed.iter().filter_map(|one| one.to_str());
    for name in before.skip(1).take_while(|one| *one != word) {
        if let Some(below) = command.find_subcommand(name) {
            command = below;
            names.push(name);
        }
    }
    names
}
