//! A client that alternates between two addresses, so that changes of the machine's speed affect both alike.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{Protocol, client::Flow};

/// How long one address is used before the other one is.
const TURN: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    #[arg(value_enum)]
    protocol: Protocol,
    /// First server address
    one: IpAddr,
    /// Second server address
    other: IpAddr,
    /// Server port
    port: u16,
    /// Total duration in seconds
    #[arg(long, default_value_t = 3)]
    seconds: u32,
}

/// Prints the round trips per second for each address.
pub(super) fn run(options: &Options) -> Result<()> {
    let rates = measure(options)?;
    println!(
        "{}",
        serde_json::to_string(&rates).context("could not write the result")?
    );
    Ok(())
}

fn measure(options: &Options) -> Result<[f64; 2]> {
    let open = |address| {
        let mut flow = Flow::open(options.protocol, address, options.port, 0)?;
        flow.warm_up()?;
        Ok::<_, anyhow::Error>(flow)
    };
    let mut flows = [open(options.one)?, open(options.other)?];
    let mut trips = [0.0; 2];
    let mut times = [Duration::ZERO; 2];
    let end = Instant::now() + Duration::from_secs(options.seconds.into());
    let mut order = [0, 1];
    while Instant::now() < end {
        for which in order {
            let begun = Instant::now();
            while begun.elapsed() < TURN {
                ensure!(flows[which].request()?, "a request got no response");
                trips[which] += 1.0;
            }
            times[which] += begun.elapsed();
        }
        order.reverse();
    }
    let [one, other] = times.map(|time| time.as_secs_f64());
    Ok([trips[0] / one, trips[1] / other])
}
