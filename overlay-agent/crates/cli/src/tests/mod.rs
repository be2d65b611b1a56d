//! What each line asks the agent, and what it prints of the reply.

mod backup;
mod cluster_usage;
mod diagnosis;
mod endpoints;
mod networks;
mod nodes;
pub(crate) mod overview;
pub(crate) mod services;
mod swarm;
mod usage;

use std::path::Path;

use futures_util::FutureExt as _;
use overlay_api::{
    Call, Client,
    fake::{FakeAgent, Replies},
};
use serde_json::Value;

use super::{
    answer::{Answer, answer},
    arguments::{Arguments, Verb},
    failure::message,
};
use crate::answer::Stdout;

/// Reads a line; `~` stands for a space inside a word.
fn parse(line: &str) -> Result<Arguments, clap::Error> {
    let words = line.split_whitespace();
    Arguments::read(words.map(|word| word.replace('~', " ").into()))
}

fn verb(line: &str) -> Verb {
    parse(line).unwrap().verb
}

/// A line is wrong usage, which is explained with `part` before the agent is asked.
fn assert_wrong(line: &str, part: &str) {
    let error = match parse(line) {
        Ok(Arguments { verb, format, .. }) => {
            let client = Client::new(Path::new("/nowhere"));
            let answered = answer(&client, verb, format.as_deref(), Stdout::Pipe).now_or_never();
            let error = answered.unwrap().unwrap_err();
            error.downcast::<clap::Error>().unwrap()
        }
        Err(error) => error,
    };
    assert_eq!(error.exit_code(), 2, "{line}");
    assert!(error.to_string().contains(part), "{line}: {error}");
}

/// An agent that gives this reply to one type of request.
fn replying<C: Call>(reply: Value) -> FakeAgent {
    let reply = move |_: C| Ok(serde_json::from_value(reply.clone()).unwrap());
    Replies::none().on(reply).start()
}

/// Performs a line.
async fn ask(agent: &FakeAgent, line: &str) -> anyhow::Result<Answer> {
    let Arguments { verb, format, .. } = parse(&format!("overlay {line}")).unwrap();
    answer(&agent.client(), verb, format.as_deref(), Stdout::Pipe).await
}

/// What a line prints on a terminal.
async fn on_terminal(agent: &FakeAgent, line: &str) -> String {
    let verb = verb(&format!("overlay {line}"));
    let answered = answer(
        &agent.client(),
        verb,
        None,
        Stdout::Terminal { columns: 200 },
    )
    .await;
    answered.unwrap().text
}

/// What the agent refuses, as it is printed.
async fn refused(agent: &FakeAgent, line: &str) -> String {
    message(&ask(agent, line).await.unwrap_err())
}

async fn text(agent: &FakeAgent, line: &str) -> String {
    ask(agent, line).await.unwrap().text
}

async fn json(agent: &FakeAgent, line: &str) -> Value {
    let text = text(agent, &format!("{line} --format json")).await;
    assert!(text.ends_with('\n'));
    serde_json::from_str(&text).unwrap()
}

/// Performs lines, each of which prints what stands beside it.
async fn assert_printed<const N: usize>(agent: &FakeAgent, lines: [(&str, &str); N]) {
    for (line, printed) in lines {
        assert_eq!(text(agent, line).await, printed, "{line}");
    }
}
