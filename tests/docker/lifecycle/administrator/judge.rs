//! The rules: within a minute after a stack works on Docker's driver, it works on ours, with its policy in force. And only
//! tasks that Docker counts as running answer.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use overlay_tests::{interrupt, swarm::text};
use serde_json::{Value, json};

use crate::Scene;

pub(super) const LIMIT: Duration = Duration::from_mins(1);

/// After this time without Docker's driver, the test ends without a verdict.
pub(super) const PATIENCE: Duration = Duration::from_mins(3);

/// How long Docker may take to replace the tasks that ask.
const REPLACED: Duration = Duration::from_secs(90);

const PAUSE: Duration = Duration::from_secs(2);

/// Lets in TCP, but not the UDP that tasks would answer, too.
pub(super) const RULE: &str = "any:80";

/// The command that deploys the same global service on each driver. Docker's virtual IPs need IPVS.
pub(super) fn deploy(stack: &str, options: &str, ports: &str) -> String {
    format!(
        "docker stack deploy --detach --resolve-image never --compose-file - {stack} <<END
services:
  docker: {{image: 'box:1', networks: [docker], deploy: {{mode: global, endpoint_mode: dnsrr}}}}
  ours: {{image: 'box:1', networks: [ours], deploy: {{mode: global}}, ports: [{ports}]}}
networks:
  docker: {{driver: overlay}}
  ours: {{driver: 'overlay-ebpf:latest', driver_opts: {{{options}}}}}
END"
    )
}

/// A task, by its host.
#[derive(PartialEq)]
pub(super) struct Task {
    host: usize,
    pub(super) container: String,
    pid: String,
    address: String,
}

pub(super) fn tasks(scene: &Scene, hosts: &[usize], service: &str) -> Result<Vec<Task>> {
    let filters = json!({"label": [format!("com.docker.swarm.service.name={service}")]});
    let task = |&host: &usize| {
        let found = scene.0[host].ask_docker(&format!("containers/json?filters={filters}"))?;
        let count = found.as_array().map_or(0, Vec::len);
        ensure!(count == 1, "host {host} has {count} tasks of {service}");
        let container = text(&found[0], &["Id"])?[..12].to_owned();
        let details = scene.0[host].ask_docker(&format!("containers/{container}/json"))?;
        Ok(Task {
            host,
            container,
            pid: details["State"]["Pid"].to_string(),
            address: text(
                &details,
                &["NetworkSettings", "Networks", service, "IPAddress"],
            )?
            .to_owned(),
        })
    };
    hosts.iter().map(task).collect()
}

/// Runs a script in each task, for each task's `$address` and `$name`. Returns what they print.
pub(super) fn each_pair(scene: &Scene, tasks: &[Task], script: &str) -> Result<String> {
    let each = |to: &Task| format!("address={} name={}; {script}", to.address, to.container);
    let script = tasks.iter().map(each).collect::<Vec<_>>().join("\n");
    let run = |from: &Task| {
        scene.0[from.host].sh(&format!(
            "nsenter --target {} --net --mount --uts --pid bash -ec '{script}'",
            from.pid
        ))
    };
    tasks.iter().map(run).collect()
}

pub(super) const REACHES: &str = "curl --silent --show-error --max-time 1 $address | grep -q $name";

/// Since when these tasks of Docker's driver are known to work.
type Control = Option<(Instant, Vec<Task>)>;

/// The time only starts anew if Docker has replaced its tasks, and so probably ours.
fn ask_control(
    scene: &Scene,
    hosts: &[usize],
    stack: &str,
    control: &mut Control,
) -> Result<Instant> {
    let tasks = tasks(scene, hosts, &format!("{stack}_docker"))?;
    control.take_if(|(_, known)| *known != tasks);
    if control.is_none() {
        each_pair(scene, &tasks, REACHES)?;
    }
    Ok(control.get_or_insert((Instant::now(), tasks)).0)
}

/// The tasks that answer what the rule forbids.
pub(super) fn open_tasks(scene: &Scene, hosts: &[usize], stack: &str) -> Result<String> {
    let ask = "[ $name = $HOSTNAME ] || (exec 3<>/dev/udp/$address/80; echo >&3; timeout 0.1 head -1 <&3) || true";
    each_pair(scene, &tasks(scene, hosts, &format!("{stack}_ours"))?, ask)
}

/// Also asks for names, the virtual IP, and the published port of the stack `old`.
fn ours_works(scene: &Scene, hosts: &[usize], stack: &str) -> Result<()> {
    let tasks = tasks(scene, hosts, &format!("{stack}_ours"))?;
    let reached = each_pair(scene, &tasks, REACHES);
    let open = open_tasks(scene, hosts, stack)?;
    assert_eq!(open, "", "the policy of stack {stack} is not in force");
    reached?;
    let count = tasks.len();
    let names = format!(
        "found=$(getent ahostsv4 tasks.ours | grep STREAM); echo \"tasks.ours: $found\" >&2
        grep -qw $address <<<$found; test $(wc -l <<<$found) = {count}; curl --silent --show-error --max-time 1 ours"
    );
    each_pair(scene, &tasks, &names)?;
    for &host in hosts.iter().filter(|_| stack == "old") {
        let attempt = scene.port(host, 8080).request()?;
        ensure!(
            attempt.is_answered(),
            "the port of host {host}: {attempt:?}"
        );
    }
    Ok(())
}

/// The node and the container of each task of the stack `old` that Docker has given up.
fn given_up(scene: &Scene, manager: usize) -> Result<Vec<(String, String)>> {
    let filters = json!({"desired-state": ["shutdown"], "service": ["old_docker", "old_ours"]});
    let tasks = scene.0[manager].ask_docker(&format!("tasks?filters={filters}"))?;
    let pair = |task| {
        let container = text(task, &["Status", "ContainerStatus", "ContainerID"]).ok()?;
        Some((
            text(task, &["NodeID"]).ok()?.to_owned(),
            container.get(..12)?.to_owned(),
        ))
    };
    let Value::Array(tasks) = &tasks else {
        bail!("could not list Docker's tasks: {tasks}");
    };
    Ok(tasks.iter().filter_map(pair).collect())
}

/// The nodes of those tasks `given_up` that answer at a service's names or at its published port.
fn given_up_answers(
    scene: &Scene,
    given_up: &[(String, String)],
    hosts: &[usize],
    service: &str,
) -> Result<BTreeSet<String>> {
    let ask = format!(
        "for to in $(getent ahostsv4 tasks.{service} | grep STREAM | cut -d\" \" -f1) {service} {service} {service}; do
            curl --silent --max-time 1 $to || true
        done"
    );
    let mut answers = each_pair(scene, &tasks(scene, hosts, service)?, &ask)?;
    for &host in hosts.iter().filter(|_| service == "old_ours") {
        let report = scene.port(host, 8080).request_concurrently(10, 1)?;
        write!(answers, "{:?}", report.answers())?;
    }
    let answering = given_up
        .iter()
        .filter(|(_, container)| answers.contains(container));
    Ok(answering.map(|(node, _)| node.clone()).collect())
}

/// Both drivers are asked for tasks that were given up before, and ours last. So it has no less time than Docker's.
pub(super) fn only_running_tasks_answer(scene: &Scene, manager: usize, hosts: &[usize]) {
    let mut answers: Result<(BTreeSet<_>, _)> = Ok(Default::default());
    // Docker may still be replacing the tasks that ask.
    let is_known = || {
        answers = given_up(scene, manager).and_then(|given_up| {
            let ask = |service| given_up_answers(scene, &given_up, hosts, service);
            Ok((ask("old_docker")?, ask("old_ours")?))
        });
        answers.is_ok()
    };
    interrupt::wait_until(REPLACED, is_known).expect("no interruption");
    let (docker, ours) = answers.expect("answers");
    assert!(
        ours.is_subset(&docker),
        "tasks that Docker has given up answer on the nodes {ours:?}, and with its own driver on {docker:?}\n{}",
        state(scene, hosts)
    );
}

/// Returns by how much our driver was later, at most. An error means that ours carries every stack and Docker's does not.
pub(super) fn judge(scene: &Scene, hosts: &[usize], stacks: &[String]) -> Result<Duration> {
    // All at once: the probes of one stack must not use up another's minute.
    thread::scope(|scope| {
        let threads: Vec<_> = stacks
            .iter()
            .map(|it| scope.spawn(|| judge_stack(scene, hosts, it)))
            .collect();
        let delays: Vec<_> = threads
            .into_iter()
            .map(|it| it.join().expect("a stack that works"))
            .collect();
        delays
            .into_iter()
            .try_fold(Duration::ZERO, |most, delay| Ok(most.max(delay?)))
    })
}

fn judge_stack(scene: &Scene, hosts: &[usize], stack: &str) -> Result<Duration> {
    let (began, mut control) = (Instant::now(), None);
    loop {
        let docker = ask_control(scene, hosts, stack, &mut control).map(|since| since.elapsed());
        let is_overdue = began.elapsed() > PATIENCE;
        match (docker, ours_works(scene, hosts, stack)) {
            (Ok(late), ours) if late > LIMIT => panic!(
                "only Docker's driver carries {stack}: {ours:?}\n{}",
                state(scene, hosts)
            ),
            (Ok(late), Ok(())) => return Ok(late),
            (Err(error), Ok(())) if is_overdue => {
                bail!("Docker's own driver fails {stack}: {error:#}")
            }
            (Err(error), Err(ours)) if is_overdue => panic!(
                "both drivers fail {stack}. Docker's: {error:#}; ours: {ours:#}\n{}",
                state(scene, hosts)
            ),
            _ => interrupt::pause(PAUSE).expect("no interruption"),
        }
    }
}

pub(super) fn state(scene: &Scene, hosts: &[usize]) -> String {
    let show = "exec 2>&1; set +e; hostname; docker node ls; docker service ps --no-trunc $(docker service ls --quiet)
        overlay node ls; overlay doctor | grep -v ✓; journalctl --no-pager --lines=60 --unit=overlay-agent";
    hosts
        .iter()
        .map(|&host| scene.sh(host, show) + "\n")
        .collect()
}
