//! The text of a probe, and the log in which all receivers note what arrives.
//!
//! A probe reads `probe SENDER TIME WAY DESTINATION`. A line of the log reads `RECEIVER TIME own|other PROBE`, or `RECEIVER TIME runs`.
//! A receiver writes each kind of line about once in a second.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    net::Ipv4Addr,
    path::Path,
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result, bail};

use super::cast::{Member, Net};

/// Begins every probe.
pub(super) const MARK: &str = "probe ";

/// Seconds since 1970, which all hosts and containers agree on.
pub(super) type Time = f64;

pub(super) fn now() -> Time {
    UNIX_EPOCH.elapsed().expect("a clock").as_secs_f64()
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Way {
    /// By its routes, as the container's first action.
    First,
    Route,
    /// Through its interface on this network, whatever the routes say.
    Interface(Option<Net>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) sender: Member,
    pub(super) sent: Time,
    pub(super) way: Way,
    pub(super) destination: Ipv4Addr,
}

impl Probe {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let ["probe", sender, sent, way, destination] = words[..] else {
            bail!("`{text}` is no probe");
        };
        Ok(Self {
            sender: sender.parse()?,
            sent: sent.parse()?,
            way: match way {
                "first" => Way::First,
                "route" => Way::Route,
                address => Way::Interface(Net::of(address.parse()?)),
            },
            destination: destination.parse()?,
        })
    }

    /// The network that it is meant to stay in.
    pub(super) fn net(&self) -> Option<Net> {
        match self.way {
            Way::Interface(net) if self.destination.is_broadcast() => net,
            Way::First | Way::Route | Way::Interface(_) => Net::of(self.destination),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) probe: Probe,
    pub(super) receiver: Member,
    pub(super) arrived: Time,
    /// Whether it was sent to the receiver, and not to a virtual IP or a published port.
    pub(super) is_direct: bool,
}

/// What the log has said so far in this round.
pub(super) struct Log {
    file: BufReader<File>,
    unfinished: String,
    pub(super) arrivals: Vec<Arrival>,
    /// Who was sending probes at which time.
    pub(super) signs_of_life: Vec<(Member, Time)>,
}

impl Log {
    pub(super) fn create(path: &Path) -> Result<Self> {
        File::create(path)?;
        Ok(Self {
            file: BufReader::new(File::open(path)?),
            unfinished: String::new(),
            arrivals: Vec::new(),
            signs_of_life: Vec::new(),
        })
    }

    pub(super) fn read(&mut self) {
        while self.file.read_line(&mut self.unfinished).expect("the log") > 0 {
            if self.unfinished.ends_with('\n') {
                let line = std::mem::take(&mut self.unfinished);
                self.note(line.trim_end()).context(line).expect("a line");
            }
        }
    }

    fn note(&mut self, line: &str) -> Result<()> {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            [member, time, "runs"] => self.signs_of_life.push((member.parse()?, time.parse()?)),
            [member, time, whose, probe] => self.arrivals.push(Arrival {
                probe: Probe::parse(probe)?,
                receiver: member.parse()?,
                arrived: time.parse()?,
                is_direct: whose == "own",
            }),
            _ => bail!("too few words"),
        }
        Ok(())
    }

    pub(super) fn alive_since(&self, since: Time) -> impl Iterator<Item = Member> {
        let signs = self.signs_of_life.iter();
        signs.filter(move |it| it.1 >= since).map(|it| it.0)
    }
}
