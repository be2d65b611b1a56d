//! The examples at the end of `--help`, which the manual pages have, too.

pub(super) const SETUP: &str = "\
Examples:
  overlay setup                 # on every node, in any order; it can be repeated
  overlay setup --timeout 10m   # on a manager: wait longer for the other nodes
  overlay setup --format json   # for scripts: the checks, and whether anything has changed";

pub(super) const MIGRATE: &str = "\
Examples:
  overlay migrate --dry-run traefik-public          # only print the plan
  overlay migrate traefik-public shop_default       # on a manager; after an interruption, run it again
  overlay migrate --opt encrypted --subnet 10.64.0.0/16 shop_default
  overlay migrate --back traefik-public";

pub(super) const DOCTOR: &str = "\
Examples:
  overlay doctor                # check this node
  overlay doctor --all-nodes    # on a manager: check every node, and the paths between them";

pub(super) const STATUS: &str = "\
Examples:
  overlay status
  overlay status --format json";

pub(super) const TOP: &str = "\
Examples:
  overlay top
  overlay top --once";

pub(super) const EXPLAIN: &str = "\
Examples:
  overlay explain shop_web shop_db:5432            # from one service to another
  overlay explain shop_web.1 example.com:443       # from a task to the internet
  overlay explain 198.51.100.7 192.0.2.1:8080      # from a client to a node's published port";

pub(super) const MONITOR: &str = "\
Examples:
  overlay monitor --filter service=shop_db
  overlay monitor --filter reason=forbidden        # connections that a network policy refuses";

pub(super) const STATS: &str = "\
Examples:
  overlay stats
  overlay stats --all --format json";

pub(super) const FLOWS: &str = "\
Examples:
  overlay flows --network shop_back
  overlay flows --suggest       # print labels that allow these connections";

pub(super) const GRAPH: &str = "\
Examples:
  overlay graph shop_back > shop_back.svg
  overlay graph shop_back --format dot";

pub(super) const NETWORK_CREATE: &str = "\
Examples:
  overlay network create --attachable blue
  overlay network create --subnet 10.64.0.0/16 --opt encrypted red";

pub(super) const NETWORK_UPDATE: &str = "\
Examples:
  overlay network update --opt policy=audit shop_back       # record connections, and refuse none
  overlay network update --opt allow-from=stack shop_back   # isolate the stacks on this network
  overlay network update --opt direct-routing shop_back";

pub(super) const SERVICE_CREATE: &str = "\
Examples:
  overlay service create --name web --network blue --publish 8080:80";

pub(super) const SERVICE_UPDATE: &str = "\
Examples:
  overlay service update --allow-from api:5432,backup db
  overlay service update --publish-add 8443:443 web";

pub(super) const RUN: &str = "\
Examples:
  overlay run --network blue -- ping -c 1 web
  overlay run --service web -- python3 -m http.server 80";

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory as _};

    use crate::arguments::Arguments;

    fn examples(command: &Command) -> Vec<String> {
        let own = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let own = own.lines().skip(1).map(str::to_owned);
        own.chain(command.get_subcommands().flat_map(examples))
            .collect()
    }

    #[test]
    fn every_example_is_a_valid_command() {
        let all = examples(&Arguments::command());

        assert!(all.len() > 20, "{all:?}");
        for line in all {
            let words = line.split(['#', '>']).next().unwrap().split_whitespace();
            Arguments::read(words.map(Into::into)).expect(&line);
        }
    }
}
