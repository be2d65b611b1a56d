//! Services and stacks of Docker's swarm on our networks, on hosts that are set up as the README says. `cargo xtask
//! test engines` and `cargo xtask test stacks` make the package and the hosts' files, and run this here or in a virtual
//! machine.
//!
//! All tests share two hosts, and several run at a time.

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "notes are for a terminal")]

mod addresses;
mod answers;
mod comparison;
mod deployed;
mod examples;
mod generated;
mod moves;
mod names;
mod observation;
mod policies;
mod scene;
mod services;
mod stack;
mod written;

use std::process::ExitCode;

use anyhow::{Result, anyhow};
use overlay_tests::{debian::shared, setting::number};

use self::{scene::Scene, stack::Story};

/// Tests that run at the same time in a virtual machine: each waits for Docker most of the time.
const LANES: usize = 4;

enum Test {
    Plain(fn(&Scene) -> Result<()>),
    Comparison(Story),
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
        (
            "policies_beside_ports",
            Test::Plain(policies::a_published_port_opens_no_way_round_the_rules),
        ),
        (
            "names_with_faulty_resolvers",
            Test::Plain(names::faulty_resolvers_give_the_same_answers),
        ),
        (
            "names_in_dockers_order",
            Test::Plain(names::networks_are_searched_in_dockers_order),
        ),
        (
            "names_get_dockers_answers",
            Test::Plain(answers::both_drivers_give_the_same),
        ),
        (
            "an_abandoned_endpoint",
            Test::Plain(addresses::an_abandoned_endpoint_gives_up_its_address),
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
    let moved = Test::Plain(moves::two_stacks_move_there_and_back);
    let moved = ("moved::there_and_back".to_owned(), moved);
    usual.into_iter().chain([moved]).chain(stories).collect()
}

fn main() -> ExitCode {
    let test = |(number, (name, test))| -> (String, shared::Test<Scene>) {
        let run = move |scene: &Scene, lane| {
            print!("note: stacks ran on {}\n{}", scene.docker, scene.kernel);
            let outcome = match test {
                Test::Plain(run) => run(scene),
                Test::Comparison(story) => {
                    comparison::run(scene, &story, number, u16::try_from(lane)?)
                }
            };
            scene
                .hosts
                .check_dockers_logs()
                .and(outcome)
                .map_err(|error| {
                    anyhow!("{error:#}\n{}\n{}", scene.task_errors(), scene.agent_logs())
                })
        };
        (name, Box::new(run))
    };
    shared::main(
        Scene::boot,
        LANES,
        tests().into_iter().enumerate().map(test).collect(),
    )
}
