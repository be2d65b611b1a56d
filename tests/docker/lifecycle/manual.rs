//! Runs pages of the manual from their own code blocks, on fresh hosts with the package.
//!
//! | block | effect |
//! |---|---|
//! | `yaml` | becomes `stack.yaml` on the first host |
//! | `diff` | changes that file |
//! | `console` | runs each command on the host of its prompt, and expects the lines below it. `…` stands for any text |
//!
//! Only a command with the comment [`REPEAT`] runs more than once.

use overlay_tests::{interrupt, process};

use super::{
    A, AGREED, B, Scene,
    documents::{Document, downloaded},
};

const REPEAT: &str = "# repeat until";

const PROMPTS: [(&str, usize); 2] = [("a# ", A), ("b# ", B)];

fn follow(scene: &Scene, page: &str) {
    let (page, mut stack, mut commands) = (Document::read(page).0, String::new(), 0);
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a block") {
            ("yaml", file) => file.clone_into(&mut stack),
            ("diff", change) => stack = patched(&stack, change),
            ("console", session) => {
                scene.sh(A, &format!("cat >/root/stack.yaml <<'END'\n{stack}END"));
                commands += run(scene, session);
            }
            _ => {}
        }
    }
    assert!(commands > 0);
}

fn patched(file: &str, change: &str) -> String {
    let without = |sign| {
        let lines = change.split_inclusive('\n');
        let kept = lines.filter(|line| !line.starts_with(sign));
        kept.map(|line| &line[1..]).collect::<String>()
    };
    let (old, new) = (without('+'), without('-'));
    assert_eq!(file.matches(&old).count(), 1, "{old} in {file}");
    file.replace(&old, &new)
}

/// Returns the number of commands.
fn run(scene: &Scene, session: &str) -> usize {
    let prompted = |line: &str| {
        let mut prompts = PROMPTS.into_iter();
        prompts.find_map(|(prompt, place)| Some((place, line.strip_prefix(prompt)?.to_owned())))
    };
    let lines: Vec<&str> = session.lines().collect();
    let steps = lines.chunk_by(|_, next| prompted(next).is_none());
    for step in steps.clone() {
        let (place, command) = prompted(step[0]).expect("a prompt");
        let expected = &step[1..];
        let script = format!("exec 2>&1; cd /root; {command}");
        let mut printed = String::new();
        let mut is_right = || {
            let mut shell = scene.0[place].command(&["bash", "-c", &script]);
            let finished = process::capture(&mut shell).expect("a shell");
            printed = finished.stdout;
            if expected.is_empty() {
                finished.status.success()
            } else {
                shows(&printed, expected)
            }
        };
        let is_right = if command.contains(REPEAT) {
            interrupt::wait_until(AGREED, is_right).expect("not interrupted")
        } else {
            is_right()
        };
        assert!(is_right, "{}\nbut it prints:\n{printed}", step.join("\n"));
    }
    steps.count()
}

/// Whether the lines are there in this order, whatever the width of their columns.
fn shows(printed: &str, expected: &[&str]) -> bool {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines = printed.lines().map(words);
    let mut wanted = expected.iter().filter(|line| **line != "…");
    wanted.all(|line| {
        let pattern = words(line);
        lines.any(|line| match pattern.split_once('…') {
            Some((start, end)) => line.starts_with(start) && line.ends_with(end),
            None => line == pattern,
        })
    })
}

fn swarm() -> Scene {
    let scene = downloaded();
    scene.0.form_docker_swarm().expect("a swarm");
    scene
}

pub(super) fn swarm_with_the_plugin() -> Scene {
    let scene = swarm();
    scene.install();
    scene
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_tutorial_runs_as_written() {
    follow(&swarm(), "docs/tutorial.md");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_running_stack_moves_over_and_back() {
    follow(&swarm_with_the_plugin().set_up(), "docs/migration.md");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_script_for_iperf3_prints_its_ratios_and_leaves_nothing() {
    let scene = swarm_with_the_plugin();
    let objects = "docker ps --all --quiet; docker network ls --quiet | sort";
    let before = [A, B].map(|place| scene.sh(place, objects));

    let script = "bash /usr/share/doc/overlay/examples/iperf3.sh b 2 1";
    let table = scene.sh(A, &format!("IPERF3_IMAGE=box:1 {script}"));

    for case in [
        "one TCP stream",
        "writes of 1 MiB",
        "8 TCP streams",
        "64-byte UDP",
    ] {
        let row = table.lines().find_map(|line| line.strip_prefix(case));
        let words = row.expect("a row").split([' ', '(', '-', ')']);
        let ratios: Vec<f64> = words.flat_map(str::parse).collect();
        let is_cell = |cell: &[f64]| matches!(cell, [median, least, most] if [least, median, most].is_sorted());
        assert_eq!(ratios.len(), 12, "{table}");
        assert!(ratios.chunks(3).all(is_cell), "{table}");
        let rows = table.lines().filter_map(|line| line.strip_prefix(case));
        let words = rows.skip(1).flat_map(str::split_whitespace);
        let rates_and_costs: Vec<f64> = words.flat_map(str::parse).collect();
        assert_eq!(rates_and_costs.len(), 8, "{table}");
        assert!(rates_and_costs.iter().all(|it| *it > 0.0), "{table}");
    }
    assert!(table.contains("The limit is"), "{table}");
    let share = table.split_once("before the runs, ebpf 0 % and direct ");
    let share = share.and_then(|(_, rest)| rest.split_once(' ')?.0.parse::<u8>().ok());
    assert!(share.is_some_and(|it| it >= 90), "{table}");
    println!("{table}");
    scene.await_success(A, "test -z \"$(docker service ls --quiet)\"");
    for (place, before) in [A, B].into_iter().zip(before) {
        scene.await_success(place, &format!("test \"$({objects})\" = '{before}'"));
    }
}
