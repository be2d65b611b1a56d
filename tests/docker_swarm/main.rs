//! Services and stacks of Docker's swarm on networks of our managed plugin. `cargo xtask test engines` and
//! `cargo xtask test stacks` make the plugin and the hosts' files, and run this here or in a virtual machine.
//!
//! All tests share two hosts, and several run at a time.

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "the results are for a terminal")]

mod addresses;
mod comparison;
mod deployed;
mod examples;
mod generated;
mod observation;
mod policies;
mod scene;
mod services;
mod stack;
mod written;

use std::{
    env,
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use anyhow::Result;
use overlay_tests::harness;

use self::{scene::Scene, stack::Story};

/// Tests that run at the same time: each waits for Docker most of the time.
const LANES: u16 = 4;

enum Test {
    Plain(fn(&Scene) -> Result<()>),
    Comparison(Story),
}

fn number(variable: &str, usual: u64) -> u64 {
    let set = env::var(variable).ok();
    set.map_or(usual, |text| text.parse().expect("a number"))
}

fn tests() -> Vec<(String, Test)> {
    let usual = [
        ("a_stack_agrees", Test::Comparison(written::usual())),
        (
            "every_node_answers",
            Test::Plain(services::every_node_answers),
        ),
        ("the_example_runs", Test::Plain(examples::the_stack_runs)),
        (
            "policies_of_the_example",
            Test::Plain(policies::the_example_isolates),
        ),
        (
            "policies_as_suggested",
            Test::Plain(policies::suggested_labels_leave_a_working_stack),
        ),
        ("every_subnet", Test::Plain(addresses::every_subnet_works)),
    ];
    let usual = usual.map(|(name, test)| (format!("usual::{name}"), test));
    let written = written::stories().into_iter();
    let written = written.map(|(name, story)| (format!("written::{name}"), story));
    let first = number("OVERLAY_SEED", 1);
    let seeds = first..first + number("OVERLAY_STACKS", 200);
    let generated = seeds.map(|seed| (format!("generated::seed_{seed}"), generated::story(seed)));
    let stories = written.chain(generated);
    let stories = stories.map(|(name, story)| (name, Test::Comparison(story)));
    usual.into_iter().chain(stories).collect()
}

fn main() -> ExitCode {
    let mut tests = tests();
    tests.retain(|(name, _)| harness::is_chosen(name));
    harness::run(tests.len(), || {
        let scene = Scene::boot().expect("hosts");
        print!("{}", scene.kernel);
        let (next, passed) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let work = |lane| {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let Some((name, test)) = tests.get(number) else {
                    return;
                };
                let outcome = catch_unwind(AssertUnwindSafe(|| match test {
                    Test::Plain(run) => run(&scene),
                    Test::Comparison(story) => comparison::run(&scene, story, number, lane),
                }));
                if let Ok(Err(error)) = &outcome {
                    println!("---- {name} ----\n{error:#}\n{}", scene.task_errors());
                }
                let has_passed = matches!(outcome, Ok(Ok(())));
                harness::report(name, has_passed);
                passed.fetch_add(has_passed.into(), Ordering::Relaxed);
            }
        };
        thread::scope(|scope| {
            for lane in 0..LANES {
                scope.spawn(move || work(lane));
            }
        });
        passed.into_inner()
    })
}
