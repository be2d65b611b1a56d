//! Messages between the agent's processes, over a Unix stream socket. Each is a line of JSON; spaces before it carry its file
//! descriptors. The two sides take turns, and all calls block.

use std::{
    io::{self, IoSlice, IoSliceMut, Write as _},
    mem::MaybeUninit,
    os::{
        fd::{AsFd as _, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
};

use rustix::{
    cmsg_space,
    io::retry_on_intr,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
    },
};
use serde::{Serialize, de::DeserializeOwned};

/// The most descriptors that go with one byte, `SCM_MAX_FD`.
const BATCH: usize = 253;

/// The limit for a message without a list, bytes. The process that sends it may have been taken over.
pub(crate) const SHORT: usize = 64 << 10;

/// The socket that a process has got from its parent as its standard input.
pub(crate) fn to_parent() -> io::Result<UnixStream> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

pub(crate) fn send(
    mut stream: &UnixStream,
    message: &impl Serialize,
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    for batch in descriptors.chunks(BATCH) {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(BATCH))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(batch));
        let data = [IoSlice::new(b" ")];
        retry_on_intr(|| sendmsg(stream, &data, &mut control, SendFlags::NOSIGNAL))?;
    }
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

/// Reads a message of about `limit` bytes at most.
pub(crate) fn receive<T: DeserializeOwned>(
    stream: &UnixStream,
    limit: usize,
) -> io::Result<(T, Vec<OwnedFd>)> {
    let (mut line, mut descriptors, mut buffer) = (Vec::new(), Vec::new(), [0; 8192]);
    while !line.ends_with(b"\n") {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(BATCH))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut data = [IoSliceMut::new(&mut buffer)];
        let received =
            retry_on_intr(|| recvmsg(stream, &mut data, &mut control, RecvFlags::CMSG_CLOEXEC))?;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(batch) = message {
                descriptors.extend(batch);
            }
        }
        if received.bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if received.flags.contains(ReturnFlags::CTRUNC) {
            return Err(rustix::io::Errno::MFILE.into());
        }
        if line.len() > limit {
            return Err(rustix::io::Errno::MSGSIZE.into());
        }
        line.extend(&buffer[..received.bytes]);
    }
    Ok((serde_json::from_slice(&line)?, descriptors))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_long_message_arrives_with_many_descriptors_unless_it_exceeds_the_limit() {
        let text = "line\n".repeat(100_000);
        let pass = |limit| {
            let (near, far) = UnixStream::pair().unwrap();
            thread::scope(|scope| {
                scope.spawn(|| send(&near, &text, &[near.as_fd(); BATCH + 9]));
                let received = receive::<String>(&far, limit);
                drop(far);
                received
            })
        };

        let (received, descriptors) = pass(usize::MAX).unwrap();

        assert_eq!((received == text, descriptors.len()), (true, BATCH + 9));
        assert!(pass(SHORT).is_err());
    }
}
