//! The interactive loop of `overlay top`: reads keys and samples, and draws frames.

use std::{io, pin::pin, thread};

use anyhow::Context as _;
use crossterm::event::{Event as Input, EventStream};
use futures_util::StreamExt as _;
use overlay_api::{Client, ClientError};
use ratatui::DefaultTerminal;
use tokio::signal::unix::{SignalKind, signal};

use super::{
    board::Board,
    draw::draw,
    history::History,
    sample::{drops, samples, take},
    view::{AfterKey, View},
};

/// The terminal in full-screen mode. It is restored on drop and after a panic.
struct Screen(DefaultTerminal);

impl Screen {
    fn enter() -> anyhow::Result<Self> {
        ratatui::try_init()
            .inspect_err(|_| ratatui::restore())
            .map(Self)
            .context("could not initialise the terminal")
    }

    /// Sends what differs from the frame before.
    fn show(&mut self, board: &Board, view: &mut View) -> io::Result<()> {
        let drawn = self.0.draw(|frame| draw(frame.buffer_mut(), board, view));
        drawn.map(drop)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // After a panic, its message is on the screen already.
        if !thread::panicking() {
            ratatui::restore();
        }
    }
}

/// Draws a frame every second and after each key, until the user quits.
pub(super) async fn live(client: &Client) -> anyhow::Result<()> {
    let mut history = History::new(take(client).await?);
    let mut board = Board::new(&history);
    let mut view = View::default();
    let mut end = pin!(end());
    let (mut samples, mut drops) = (pin!(samples(client)), pin!(drops(client)));
    let mut screen = Screen::enter()?;
    let mut inputs = EventStream::new();
    loop {
        screen
            .show(&board, &mut view)
            .context("could not draw the screen")?;
        loop {
            tokio::select! {
                biased;
                ended = &mut end => return ended.context("could not install signal handlers"),
                input = inputs.next() => match input.transpose().context("could not read keyboard input")? {
                    Some(Input::Key(key)) if view.press(key) == AfterKey::Leave => return Ok(()),
                    Some(_key_or_new_size) => {}
                    None => return Ok(()),
                },
                Some(sample) = samples.next() => match sample {
                    Ok(sample) => history.add(sample),
                    Err(error) => history.stale_reason = Some(stale_reason(&error)),
                },
                Some(event) = drops.next() => {
                    history.add_drop(event);
                    continue;
                }
            }
            break;
        }
        if !view.is_paused {
            board = Board::new(&history);
        }
    }
}

/// Why the data is stale, with the remedy.
fn stale_reason(error: &ClientError) -> String {
    let help = error.help().map(|help| format!("\n  → {help}"));
    let help = help.unwrap_or_default();
    format!("{error}; showing the last known state{help}")
}

/// Waits for a termination signal or a terminal hangup.
async fn end() -> io::Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = hangup.recv() => {}
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}
