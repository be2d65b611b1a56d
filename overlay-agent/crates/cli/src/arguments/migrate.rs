//! Arguments of `overlay migrate`.

use clap::Args;
use ipnet::IpNet;
use overlay_api::types::Migration;

use crate::pair::{self, Pair};

#[derive(Debug, Args)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "switches of the command line"
)]
pub(crate) struct MigrateArguments {
    /// Move to Docker's overlay driver instead
    #[arg(long)]
    back: bool,
    /// Restart each task twice instead of four times, which interrupts traffic between services
    #[arg(long)]
    fast: bool,
    /// Set a network option on the way (repeatable), e.g. "encrypted"
    #[arg(short, long, value_name = "NAME=VALUE")]
    opt: Vec<Pair>,
    /// Give the network this subnet, in CIDR format
    #[arg(long, value_name = "SUBNET")]
    subnet: Option<IpNet>,
    /// Only print the plan
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Names of Docker's networks
    #[arg(required = true, value_name = "NETWORK")]
    networks: Vec<String>,
}

impl MigrateArguments {
    pub(crate) fn request(&self) -> Migration {
        Migration {
            networks: self.networks.clone(),
            back: self.back,
            fast: self.fast,
            options: pair::by_name(self.opt.clone()),
            subnet: self.subnet.map(|it| it.trunc()),
        }
    }
}
