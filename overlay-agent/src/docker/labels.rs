//! The labels by which Docker's services and containers ask for the options of `overlay service`. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_config::parse_duration;
use overlay_model::{
    Balance, ClusterService, PortSpec, PublishMode, SourceCheck, is_name,
    policy::{Direction, network_rule},
    publish, rule,
    spelling::likely_label,
    typed,
};

use crate::problems::Problem;

pub(super) const PREFIX: &str = "overlay.";

/// The label that makes a container a task of a service of the cluster.
pub(super) const SERVICE: &str = "overlay.service";

pub(super) const PUBLISH: &str = "overlay.publish";

/// Bytes of the longest value.
const LONGEST: usize = 16_384;

/// What labels ask for. Whatever they do not name, or name unreadably, is absent.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Labels {
    pub(super) ports: Option<Vec<PortSpec>>,
    pub(super) drain_s: Option<u32>,
    pub(super) group: Option<String>,
    /// As the managers know them: `dsr`, `vip`, `balance`.
    pub(super) options: BTreeMap<String, String>,
    pub(super) problems: Vec<Problem>,
}

/// The name of the option that a label stands for, also of an unknown one. Rules are no options.
pub(super) fn option_of(label: &str) -> Option<&str> {
    let others = [SERVICE, Direction::From.label(), Direction::To.label()];
    label
        .strip_prefix(PREFIX)
        .filter(|_| !others.contains(&label))
}

/// Labels without the prefix that look like ours. [`Labels::read`] reports unknown labels with the prefix.
pub(super) fn misspelt(labels: &BTreeMap<String, String>) -> Vec<Problem> {
    let others = labels.keys().filter(|label| !label.starts_with(PREFIX));
    let problem = |label: &String| {
        let remedy = format!(
            "if it is meant for this driver, rename it to {}",
            likely_label(label)?
        );
        Some(Problem {
            is_outage: carries_traffic(label),
            ..Problem::new(format!("the label {label} has no effect"), remedy)
        })
    };
    others.filter_map(problem).collect()
}

/// Whether clients get no answer as long as this label, or the one that it looks like, has no effect.
fn carries_traffic(label: &str) -> bool {
    matches!(likely_label(label), Some(PUBLISH | "overlay.vip"))
}

impl Labels {
    /// `mode` is that of ports that name none.
    pub(super) fn read(labels: &BTreeMap<String, String>, mode: PublishMode) -> Self {
        let mut read = Self::default();
        for (label, value) in labels {
            if let Some(option) = option_of(label)
                && let Err(problem) = read.set(label, option, value.trim(), mode)
            {
                let detail = format!("invalid label {label}: {problem}");
                let remedy = if label == PUBLISH {
                    "correct the label; until then all its ports are closed"
                } else {
                    "correct the label; until then it has no effect"
                };
                read.problems.push(Problem {
                    is_outage: carries_traffic(label),
                    ..Problem::new(detail, remedy)
                });
            }
        }
        let published = labels.get(PUBLISH).filter(|_| read.ports.is_some());
        for warning in published.into_iter().flat_map(|it| publish::host_bits(it)) {
            read.problems.push(Problem::new(
                format!("label {PUBLISH}: {warning}"),
                "correct the prefix length, or write the subnet's first address",
            ));
        }
        read
    }

    /// Whether they ask for something that only a service has.
    pub(super) fn need_service(&self) -> bool {
        self.drain_s.is_some() || !self.options.is_empty()
    }

    fn set(
        &mut self,
        label: &str,
        option: &str,
        value: &str,
        mode: PublishMode,
    ) -> Result<(), String> {
        if value.len() > LONGEST {
            return Err(format!("it is longer than {LONGEST} bytes"));
        }
        let expected = |what: &str| format!("expected {what}, not `{value}`");
        let keyword = &*typed::bare(value).to_ascii_lowercase();
        let value = match option {
            "publish" => return ports(value, mode).map(|ports| self.ports = Some(ports)),
            "drain" => {
                let time = parse_duration(keyword).filter(|time| time.subsec_nanos() == 0);
                let seconds = time.and_then(|time| u32::try_from(time.as_secs()).ok());
                let seconds =
                    seconds.ok_or_else(|| expected("whole seconds, such as 30s or 2m"))?;
                self.drain_s = Some(seconds);
                return Ok(());
            }
            _ if network_rule(label).is_some() => {
                return rule::parse(value).map(drop);
            }
            "group" => {
                let name = Some(typed::bare(value)).filter(|it| is_name(it));
                self.group = Some(name.ok_or_else(|| expected("a name"))?.to_owned());
                return Ok(());
            }
            ClusterService::DSR => typed::switch(keyword)
                .map_err(|expected| format!("{expected}, not `{value}`"))?
                .to_string(),
            ClusterService::BALANCE => match Balance::parse(keyword) {
                Some(Balance::Local | Balance::Client) => keyword.to_owned(),
                Some(Balance::Even) | None => return Err(expected("`local` or `client`")),
            },
            ClusterService::VIP => addresses(value).ok_or_else(|| expected("IP addresses"))?,
            SourceCheck::NAME => {
                return Err("it is a label of containers, not of services".to_owned());
            }
            _ => {
                if let Some(label) = likely_label(&format!("{PREFIX}{option}")) {
                    return Err(format!("did you mean {label}?"));
                }
                let known =
                    "overlay.publish, overlay.dsr, overlay.drain, overlay.vip and overlay.balance";
                return Err(format!(
                    "the known labels are overlay.service, overlay.allow-from, overlay.allow-to, overlay.network.NAME.allow-from and -to, overlay.group, {known}"
                ));
            }
        };
        self.options.insert(option.to_owned(), value);
        Ok(())
    }
}

/// Values of `--publish`, separated by white space or commas. All of them or none: the part that cannot be read may be a
/// restriction of another.
fn ports(text: &str, mode: PublishMode) -> Result<Vec<PortSpec>, String> {
    let ports = publish::several(&publish::split_list(text)?, mode)?;
    let mut addresses = ports.iter().filter_map(|port| port.address);
    // A service would get the port in both families.
    if let Some(all) = addresses.find(|it| it.is_unspecified() && mode == PublishMode::Ingress) {
        return Err(format!(
            "a service cannot publish at {all}; omit the address, or specify one of a node"
        ));
    }
    match ports.iter().find(|port| port.published.is_none()) {
        Some(port) => Err(format!(
            "specify the published port for port {0}, as in 8080:{0}",
            port.target
        )),
        None => Ok(ports),
    }
}

/// Addresses in the managers' form: separated by commas.
fn addresses(text: &str) -> Option<String> {
    let words = text
        .split([',', ' ', '\n'])
        .map(typed::bare)
        .filter(|word| !word.is_empty());
    let addresses = words.map(|word| Some(word.parse::<IpAddr>().ok()?.to_string()));
    let addresses: Vec<String> = addresses.collect::<Option<_>>()?;
    (!addresses.is_empty()).then(|| addresses.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(labels: &[(&str, &str)]) -> Labels {
        let labels = labels.iter();
        let labels = labels.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Labels::read(&labels.collect(), PublishMode::Ingress)
    }

    #[test]
    fn every_option_is_a_label() {
        let labels = read(&[
            (
                "overlay.publish",
                "192.0.2.1:80:80\n 53:53/udp,from=10.0.0.0/8",
            ),
            ("overlay.dsr", "\"Yes\""),
            ("overlay.drain", "2m"),
            ("overlay.vip", "10.0.1.200, fd00::0:1"),
            ("overlay.balance", "Local"),
            ("overlay.service", "web"),
            ("traefik.enable", "true"),
        ]);

        assert_eq!(labels.problems, []);
        let ports = labels.ports.unwrap();
        assert_eq!(ports[0].address, Some([192, 0, 2, 1].into()));
        assert_eq!(ports[1].from, ["10.0.0.0/8".parse().unwrap()].into());
        assert_eq!(labels.drain_s, Some(120));
        let options: Vec<&String> = labels.options.values().collect();
        assert_eq!(options, ["local", "true", "10.0.1.200,fd00::1"]);
    }

    #[test]
    fn an_unreadable_label_is_named_and_asks_for_nothing() {
        for (label, value) in [
            ("overlay.publish", "80:80,from=10.0.0/8"),
            ("overlay.publish", "80:80 81:81 from=10.0.0.0/8"),
            ("overlay.publish", "80:80,"),
            ("overlay.publish", "80:80,from="),
            ("overlay.publish", "80"),
            ("overlay.publish", "0.0.0.0:80:80"),
            ("overlay.publish", &"80:80 ".repeat(3000)),
            ("overlay.publsh", "80:80"),
            ("overlay.dsr", "ture"),
            ("overlay.drain", "1500ms"),
            ("overlay.vip", ""),
            ("overlay.balance", "random"),
        ] {
            let mut labels = read(&[(label, value)]);

            let problem = labels.problems.pop().expect(value);
            assert!(problem.detail.contains(label), "{problem:?}");
            assert_eq!(
                problem.is_outage,
                label.contains(".pub") || label.contains("vip")
            );
            assert_eq!(labels, Labels::default(), "{value}");
        }
    }
}
