//! Words of Docker's command line that `overlay` does not have, and what to do instead.

use std::ffi::OsString;

use clap::{
    CommandFactory as _,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::{Arguments, invalid};

const CONTAINERS: &str = "use `overlay endpoint ls` for the containers of this node, and `overlay service ps SERVICE` for \
                          the tasks of a service";
const END: &str = "overlay does not end containers; end the command itself, or use `overlay detach NAME` to take its \
                   networks away";
const IMAGES: &str = "overlay has no images; use `overlay run --network NETWORK -- COMMAND` for a program of this host, \
                      or `overlay attach` for a container of Docker";
const LOGS: &str = "overlay keeps no output of containers; look where `overlay run` was started";
const TASKS: &str = "overlay does not start the tasks of a service; start each one with `overlay run --service SERVICE \
                     -- COMMAND`";

/// Stands in [`WORDS`] for everything that is no option.
const ARGUMENT: &str = "IMAGE";

/// Errors of clap about a word, and where they have it.
const UNKNOWN: [(ErrorKind, ContextKind); 3] = [
    (ErrorKind::InvalidSubcommand, ContextKind::InvalidSubcommand),
    (ErrorKind::UnknownArgument, ContextKind::InvalidArg),
    (ErrorKind::InvalidValue, ContextKind::InvalidValue),
];

/// The command after `overlay`, Docker's words for it, and the answer to them.
const WORDS: &[(&str, &str, &str)] = &[
    ("", "ps container", CONTAINERS),
    ("", "stop kill rm", END),
    (
        "",
        "start restart",
        "overlay does not keep ended containers; use `overlay run` again",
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
        "use `overlay endpoint inspect`, or network, service or node instead of endpoint",
    ),
    (
        "",
        "port",
        "use `overlay endpoint inspect -f '{{json .Ports}}' NAME`",
    ),
    ("", "info system", "use `overlay status`"),
    ("", "version", "use `overlay --version`"),
    (
        "",
        "events",
        "use `overlay monitor` for dropped packets, or `overlay top` to see everything live",
    ),
    (
        "",
        "stack compose",
        "use `overlay network create` and `overlay service create` for each network and service",
    ),
    (
        "",
        "volume secret config",
        "overlay only connects containers; use Docker for the rest",
    ),
    (
        "run",
        "-i -t --interactive --tty",
        "leave it out; the command has the terminal of `overlay run`",
    ),
    (
        "run",
        "-d --detach",
        "`overlay run` waits for its command; use `systemd-run overlay run …` for the background",
    ),
    (
        "run",
        "--rm",
        "leave it out; nothing is left when the command has ended",
    ),
    (
        "run",
        "-v --volume --mount",
        "leave it out; the command sees the files of this host",
    ),
    (
        "run",
        "-e --env",
        "write `-- env NAME=VALUE COMMAND`; the command also has the environment of `overlay run`",
    ),
    ("service", "scale", TASKS),
    ("service", "logs", LOGS),
    (
        "service",
        "rollback",
        "use `overlay service update` with the earlier options",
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
        "leave it out; a container keeps the names that `overlay attach --alias` gave it",
    ),
    (
        "network create",
        "bridge host ipvlan macvlan none",
        "overlay only has overlay networks; use `docker network create`",
    ),
    (
        "network create",
        "--scope",
        "leave it out; every node of the swarm knows the network",
    ),
    (
        "network create",
        "--config-only --config-from",
        "give each network its own options; overlay does not copy them",
    ),
    (
        "network create",
        "--ipam-driver --ipam-opt",
        "leave it out; --subnet, --ip-range and --gateway choose addresses",
    ),
];

/// Explains a word that clap does not know, if it is Docker's.
pub(super) fn explained(error: clap::Error, typed: &[OsString]) -> clap::Error {
    let mut unknown = UNKNOWN.iter();
    let Some((kind, place)) = unknown.find(|(kind, _)| *kind == error.kind()) else {
        return error;
    };
    let Some(ContextValue::String(word)) = error.get(*place) else {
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

/// The command to which a word was typed, like `service create`.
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
