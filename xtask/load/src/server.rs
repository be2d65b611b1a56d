//! Responds to the client's requests.

use std::{
    io::{ErrorKind, Read, Write},
    net::{TcpListener, TcpStream, UdpSocket},
    thread,
};

use anyhow::{Context, Result};

use super::{BULK, MESSAGE, Protocol, Server};

/// The server prints this once it listens.
pub const READY: &str = "ready";

pub(super) fn run(server: &Server) -> Result<()> {
    match server.protocol {
        Protocol::Udp => udp(server),
        Protocol::Tcp => tcp(server, serve),
        Protocol::Connect => tcp(server, serve_one),
        Protocol::Bulk => tcp(server, serve_bulk),
    }
}

fn udp(server: &Server) -> Result<()> {
    let mut sockets = Vec::new();
    for port in server.port..server.port + server.flows {
        let socket = UdpSocket::bind((server.address, port)).with_context(|| {
            format!("could not listen on UDP port {port} of {}", server.address)
        })?;
        sockets.push(socket);
    }
    println!("{READY}");
    thread::scope(|scope| {
        let threads: Vec<_> = sockets
            .iter()
            .map(|socket| scope.spawn(|| echo(socket)))
            .collect();
        for thread in threads {
            match thread.join() {
                Ok(result) => result?,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        Ok(())
    })
}

fn echo(socket: &UdpSocket) -> Result<()> {
    let mut message = [0; MESSAGE];
    loop {
        match socket.recv_from(&mut message) {
            Ok((length, from)) => {
                socket
                    .send_to(&message[..length], from)
                    .context("could not send a response")?;
            }
            // An ICMP error about an earlier response to a client that has gone.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
            Err(error) => return Err(error).context("could not receive a request"),
        }
    }
}

fn tcp(server: &Server, serve: fn(TcpStream) -> Result<()>) -> Result<()> {
    let Server { address, port, .. } = server;
    let listener = TcpListener::bind((*address, *port))
        .with_context(|| format!("could not listen on TCP port {port} of {address}"))?;
    println!("{READY}");
    thread::scope(|scope| {
        loop {
            let (stream, _from) = listener.accept().context("could not accept a connection")?;
            // An error on one connection does not matter to the others.
            scope.spawn(|| drop(serve(stream)));
        }
    })
}

fn serve(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut message = [0; MESSAGE];
    loop {
        stream.read_exact(&mut message)?;
        stream.write_all(&message)?;
    }
}

fn serve_bulk(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = vec![0; BULK];
    loop {
        stream.read_exact(&mut buffer)?;
        stream.write_all(&buffer[..MESSAGE])?;
    }
}

/// The server closes first: the closed address pair stays busy at its end, so that the client can go on.
fn serve_one(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut message = [0; MESSAGE];
    stream.read_exact(&mut message)?;
    stream.write_all(&message)?;
    Ok(())
}
