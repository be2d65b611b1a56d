//! Hosts that the tests of one program share, because they take longer to start than most tests.
//!
//! nextest starts a process for each test. So the first test starts this program once more, as the keeper of the hosts.
//! Each test connects to the keeper, gets a description of the hosts, and stays connected while it uses them. The hosts
//! end when no test has come for a while. After a test has failed or was killed, later ones get new hosts.

use std::{
    env,
    fs::File,
    io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        linux::net::SocketAddrExt as _,
        unix::{
            net::{SocketAddr, UnixListener, UnixStream},
            process::CommandExt as _,
        },
    },
    process::{self, Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use libtest_mimic::{Arguments, Trial};
use serde::{Serialize, de::DeserializeOwned};

use super::DOCKER_TREE;
use crate::{interrupt, process::report_failure};

/// Environment variable: this process is the keeper, and its standard input is the socket at which it listens.
const KEEPER: &str = "OVERLAY_KEEPER";

/// How long the keeper waits for another test.
const IDLE: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a test sends to the keeper when it has passed.
const PASSED: u8 = 1;

/// How often a test connects: a keeper may end just then.
const ATTEMPTS: usize = 5;

/// A test gets the scene and its lane: the lowest number that no other running test has.
pub type Test<S> = Box<dyn FnOnce(&S, usize) -> Result<()> + Send>;

/// The `main` of a test program. `boot` returns the scene and the guard of its hosts. Outside nextest, `lanes` tests
/// run at a time.
pub fn main<S, G>(
    boot: fn() -> Result<(S, G)>,
    lanes: usize,
    tests: Vec<(String, Test<S>)>,
) -> ExitCode
where
    S: Serialize + DeserializeOwned + 'static,
{
    if env::var_os(KEEPER).is_some() {
        let kept = keep(boot).inspect_err(|error| report_failure("keeping the hosts", error));
        return ExitCode::from(u8::from(kept.is_err()));
    }
    let trial = |(name, test)| {
        Trial::test(name, || {
            run(test).map_err(|error| format!("{error:#}").into())
        })
        .with_ignored_flag(env::var_os(DOCKER_TREE).is_none())
    };
    let arguments = Arguments {
        test_threads: Some(lanes),
        ..Arguments::from_args()
    };
    libtest_mimic::run(&arguments, tests.into_iter().map(trial).collect()).exit_code()
}

fn run<S: DeserializeOwned>(test: Test<S>) -> Result<()> {
    interrupt::on_signals().context("handling signals")?;
    let (mut keeper, greeting) = connect()?;
    let (scene, lane): (Result<S, String>, usize) = serde_json::from_str(&greeting)?;
    let scene = scene.map_err(|error| anyhow!("could not start the hosts: {error}"))?;
    test(&scene, lane)?;
    keeper
        .write_all(&[PASSED])
        .context("the keeper of the hosts has ended")
}

/// Starts a keeper if there is none, and returns the connection with the keeper's first line.
fn connect() -> Result<(UnixStream, String)> {
    let program = env::current_exe()?;
    let run = env::var("NEXTEST_RUN_ID").unwrap_or_else(|_| process::id().to_string());
    let name = program.file_name().unwrap_or_default().display();
    let address = SocketAddr::from_abstract_name(format!("overlay-tests/{name}/{run}"))?;
    for _ in 0..ATTEMPTS {
        if let Ok(listener) = UnixListener::bind_addr(&address) {
            // It outlives this test, so it must have neither its output nor its process group.
            Command::new(&program)
                .env(KEEPER, "1")
                .stdin(OwnedFd::from(listener))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .process_group(0)
                .spawn()
                .context("could not start the keeper of the hosts")?;
        }
        let Ok(keeper) = UnixStream::connect_addr(&address) else {
            continue;
        };
        let mut greeting = String::new();
        if BufReader::new(&keeper)
            .read_line(&mut greeting)
            .is_ok_and(|length| length > 0)
        {
            return Ok((keeper, greeting));
        }
    }
    bail!("the keeper of the hosts has ended {ATTEMPTS} times without an answer")
}

fn keep<S: Serialize, G>(boot: fn() -> Result<(S, G)>) -> Result<()> {
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
    listener.set_nonblocking(true)?;
    let booted = boot().map_err(|error| format!("{error:#}"));
    let scene = booted.as_ref().map(|(scene, _guard)| scene);

    let mut lanes = Lanes::default();
    let mut last_use = Instant::now();
    // Hosts that do not start would fail again, and each attempt takes long.
    while last_use.elapsed() < IDLE && (lanes.release() || booted.is_err()) {
        if let Ok((mut test, _)) = listener.accept() {
            let greeting = serde_json::to_string(&(scene, lanes.free()))?;
            if writeln!(test, "{greeting}").is_ok() {
                lanes.add(test)?;
            }
        }
        if !lanes.0.is_empty() {
            last_use = Instant::now();
        }
        interrupt::pause(POLL_INTERVAL)?;
    }
    drop(listener);
    while !lanes.0.is_empty() {
        lanes.release();
        interrupt::pause(POLL_INTERVAL)?;
    }
    Ok(())
}

/// The connections of running tests, each with its lane.
#[derive(Default)]
struct Lanes(Vec<(usize, UnixStream)>);

impl Lanes {
    fn free(&self) -> usize {
        let is_free = |lane: &usize| self.0.iter().all(|(taken, _)| taken != lane);
        (0..self.0.len()).find(is_free).unwrap_or(self.0.len())
    }

    fn add(&mut self, test: UnixStream) -> io::Result<()> {
        test.set_nonblocking(true)?;
        self.0.push((self.free(), test));
        Ok(())
    }

    /// Frees the lanes of tests that have ended, and returns whether all of them have passed.
    fn release(&mut self) -> bool {
        let mut have_passed = true;
        self.0.retain_mut(|(_, test)| match test.read(&mut [0]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => true,
            ended => {
                have_passed &= matches!(ended, Ok(1));
                false
            }
        });
        have_passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(lanes: &mut Lanes) -> (usize, UnixStream) {
        let (ours, theirs) = UnixStream::pair().expect("a pair");
        let lane = lanes.free();
        lanes.add(ours).expect("a lane");
        (lane, theirs)
    }

    #[test]
    fn a_lane_is_used_again_and_a_silent_end_is_a_failure() {
        let mut lanes = Lanes::default();
        let [(zero, mut first), (one, second)] = [(); 2].map(|()| start(&mut lanes));
        assert_eq!((zero, one), (0, 1));

        first.write_all(&[PASSED]).expect("sent");
        assert!(lanes.release());
        assert_eq!(lanes.free(), 0);

        drop(second);
        assert!(!lanes.release());
        assert!(lanes.0.is_empty());
    }
}
