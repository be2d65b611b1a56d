//! The number and length of a benchmark's runs.

#[derive(clap::Args, Clone, Copy, Debug)]
#[group(skip)]
pub(crate) struct Sampling {
    /// Number of runs for each case and subject
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,

    /// Length of a run in seconds
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=60))]
    pub(crate) seconds: u32,

    /// Seconds to wait for the machine to become idle before each run
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub(crate) idle_timeout: u32,
}
