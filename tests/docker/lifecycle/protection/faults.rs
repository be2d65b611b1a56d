//! Causes and mends the faults of a history.

use std::{fs, time::Duration};

use super::{
    history::{Fault, Upset},
    relay,
    stage::{DEVICE, DIRECT, HOLD, Stage, private_address},
};
use crate::{NAMES, absent_agent::SIGNAL};

/// Replaces the file that `$1` chooses by a link to itself, and prints its name.
const HIDE: &str = r#"files=($(find /disk/data -type f | sort)); ((${#files[@]})) || exit 0
    file=${files[$1 % ${#files[@]}]}; mv "$file" /disk/hidden || exit 0
    ln -sf "${file##*/}" "$file"; echo "${file#/disk/data/}""#;

/// The agent may have replaced or removed the file meanwhile.
const UNHIDE: &str = r"find /disk/data -type l -exec mv /disk/hidden {} \; ; rm -f /disk/hidden";

/// The command for a fault of the agent's process. systemd may just be restarting that.
pub(super) fn halt(fault: Fault) -> String {
    if fault == Fault::Frozen {
        format!("{SIGNAL} STOP || true")
    } else {
        format!(": >{HOLD}; {SIGNAL} KILL || true")
    }
}

impl Stage {
    pub(super) fn begin(&mut self, host: usize, fault: Fault) {
        let script = match fault {
            Fault::Stopped => format!(": >{HOLD}; systemctl stop overlay-agent || true"),
            Fault::Killed | Fault::Frozen => halt(fault),
            Fault::PowerOff => return self.power_off(host),
            Fault::DiskFull => "! cat /dev/zero >/disk/filler".to_owned(),
            Fault::Unreadable(number) => format!("set -- {number}; {HIDE}"),
            Fault::SlowDocker(seconds) => {
                let path = |file| self.scene.0[host].below_run(file);
                let delay = Duration::from_secs(seconds.into());
                let relay = relay::start(&path("docker.slow"), path(DIRECT), delay);
                self.relays[host] = Some(relay.expect("a relay"));
                "mv /run/docker.slow /run/docker.sock".to_owned()
            }
            Fault::NoAddress => address("delete", host),
            Fault::CutOff => return self.plug(host, "nomaster"),
        };
        let printed = self.scene.sh(host, &script);
        if !printed.is_empty() {
            println!("          {printed}");
        }
    }

    pub(super) fn mend(&mut self, host: usize, fault: Fault) {
        let script = match fault {
            Fault::Stopped => format!("rm {HOLD}; systemctl start --no-block overlay-agent"),
            Fault::Killed => format!("rm {HOLD}"),
            // The watchdog may have ended it.
            Fault::Frozen => format!("{SIGNAL} CONT || true"),
            Fault::PowerOff => return self.power_on(host),
            Fault::DiskFull => "rm /disk/filler".to_owned(),
            Fault::Unreadable(_) => UNHIDE.to_owned(),
            Fault::SlowDocker(_) => format!("ln -f /run/{DIRECT} /run/docker.sock"),
            Fault::NoAddress => address("add", host),
            Fault::CutOff => return self.plug(host, "master switch"),
        };
        self.scene.sh(host, &script);
        if let Fault::SlowDocker(_) = fault {
            self.relays[host] = None;
        }
    }

    pub(super) fn upset(&mut self, host: usize, upset: Upset, is_off: bool) {
        let script = match upset {
            Upset::KillAgent => format!("{SIGNAL} KILL || true"),
            // An agent with an unreadable file may not start.
            Upset::RestartAgent => "systemctl restart overlay-agent || true".to_owned(),
            Upset::RestartDocker => "systemctl restart docker".to_owned(),
            Upset::Reboot => {
                self.power_off(host);
                return self.power_on(host);
            }
            Upset::LoseData if is_off => {
                let saved = self.scene.0.shared(&format!("disk-{}", NAMES[host]));
                return fs::remove_dir_all(saved).expect("an empty disk");
            }
            Upset::LoseData => format!(
                "{SIGNAL} STOP || true; rm -rf /disk/data/* /disk/filler /disk/hidden; {SIGNAL} KILL || true"
            ),
        };
        self.scene.sh(host, &script);
    }

    fn plug(&self, host: usize, how: &str) {
        let port = format!("link set to-{} {how}", NAMES[host]);
        self.switch.ip(&[port]).expect("a port of the switch");
    }
}

fn address(verb: &str, host: usize) -> String {
    let address = private_address(host);
    format!("ip address {verb} {address}/24 dev {DEVICE}")
}
