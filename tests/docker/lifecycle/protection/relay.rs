//! Makes Docker's API slow for the agent, while Docker itself works at full speed.

use std::{
    io,
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use super::background::Background;

/// Passes connections at `socket` on to `docker` after a delay. The agent opens one for each request. They outlive the guard.
pub(super) fn start(socket: &Path, docker: PathBuf, delay: Duration) -> io::Result<Background> {
    let listener = UnixListener::bind(socket)?;
    listener.set_nonblocking(true)?;
    Ok(Background::repeat(Duration::from_millis(50), move || {
        while let Ok((client, _)) = listener.accept() {
            let docker = docker.clone();
            // Either end may have gone meanwhile, which the other then notices.
            thread::spawn(move || {
                thread::sleep(delay);
                drop(UnixStream::connect(docker).map(|docker| join(&client, &docker)));
            });
        }
    }))
}

fn join(client: &UnixStream, docker: &UnixStream) {
    let pass = |mut from: &UnixStream, mut to: &UnixStream| {
        drop(io::copy(&mut from, &mut to));
        drop(to.shutdown(Shutdown::Both));
    };
    thread::scope(|scope| {
        scope.spawn(|| pass(client, docker));
        pass(docker, client);
    });
}
