//! The network between hosts, as nodes and managers use it: byte streams to an address and port. TCP in an agent, a
//! simulated network in tests.

#[cfg(test)]
pub(crate) mod lab;

use std::{fmt, io, net::SocketAddr, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
};

/// A connection to another host.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Breaks the connection if sent data stays unacknowledged for this long.
    fn limit_silence(&self, unacknowledged: Duration) -> io::Result<()>;
}

/// A connection over any kind of network.
pub type BoxStream = Box<dyn Stream>;

pub trait Listener: Send + 'static {
    /// The next connection and its source address. Nothing is lost if the future is dropped.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;
}

/// Opens and accepts connections.
pub trait Underlay: fmt::Debug + Send + Sync + 'static {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<BoxStream>>;

    fn listen(&self, at: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// The host's own TCP.
#[derive(Clone, Copy, Debug)]
pub struct Tcp;

impl Underlay for Tcp {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<BoxStream>> {
        async move {
            let stream = TcpStream::connect(to).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxStream)
        }
        .boxed()
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        async move {
            let listener = TcpListener::bind(at).await?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        }
        .boxed()
    }
}

/// The host's own TCP behind address translation: the host does not need to reach itself through it.
#[derive(Clone, Copy, Debug)]
pub struct TranslatedTcp {
    /// The address of this manager for the others.
    pub outside: SocketAddr,
    /// The address where it listens.
    pub inside: SocketAddr,
}

impl Underlay for TranslatedTcp {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<BoxStream>> {
        Tcp.connect(if to == self.outside { self.inside } else { to })
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Tcp.listen(at)
    }
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            let (stream, from) = Self::accept(self).await?;
            Ok((Box::new(stream) as BoxStream, from))
        }
        .boxed()
    }
}

impl Listener for Box<dyn Listener> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        (**self).accept()
    }
}

impl Stream for TcpStream {
    fn limit_silence(&self, unacknowledged: Duration) -> io::Result<()> {
        self.set_nodelay(true)?;
        let milliseconds = u32::try_from(unacknowledged.as_millis()).unwrap_or(u32::MAX);
        setsockopt(self, sockopt::TcpUserTimeout, &milliseconds)?;
        setsockopt(self, sockopt::KeepAlive, &true)?;
        Ok(())
    }
}
