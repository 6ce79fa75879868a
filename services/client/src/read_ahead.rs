//! A read buffer between the TCP socket and TLS. Without it, rustls reads only 4 to 18 KiB at a
//! time, and each read costs a system call and often a TCP window update.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// The size of the buffer that is filled during a burst of data.
const BUFFER_BYTES: usize = 128 << 10;

/// A reader that buffers only during a burst of data. Small responses are not copied, and an idle
/// connection holds no buffer.
pub(crate) struct ReadAhead<T> {
    inner: T,
    unread: BytesMut,
    /// True if the last read filled the caller's buffer, so that more data is probably waiting.
    is_burst: bool,
}

impl<T> ReadAhead<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self {
            inner,
            unread: BytesMut::new(),
            is_burst: false,
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ReadAhead<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut unread = std::mem::take(&mut self.unread);
        if unread.is_empty() {
            if !self.is_burst {
                ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
                self.is_burst = buffer.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            unread.reserve(BUFFER_BYTES);
            let length = ready!(pin!(self.inner.read_buf(&mut unread)).poll(context))?;
            self.is_burst = length >= buffer.remaining();
        }
        let length = unread.len().min(buffer.remaining());
        buffer.put_slice(&unread[..length]);
        unread.advance(length);
        if !unread.is_empty() {
            self.unread = unread;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    /// Promise: bursts of any size arrive whole and in order, and leave no buffer behind.
    #[tokio::test]
    async fn bursts_arrive_whole() -> io::Result<()> {
        let (mut sender, receiver) = duplex(3 * BUFFER_BYTES);
        let mut reader = ReadAhead::new(receiver);
        let mut part = [0; 4_096];
        for length in [1, 4_096, 1, 2 * BUFFER_BYTES + 5_000, 9_000] {
            let sent = Vec::from_iter((0..251_u8).cycle().take(length));
            sender.write_all(&sent).await?;
            let mut received = Vec::new();
            while received.len() < length {
                let count = reader.read(&mut part).await?;
                assert_ne!(count, 0);
                received.extend_from_slice(&part[..count]);
            }
            assert_eq!(received, sent);
            assert_eq!(reader.unread.capacity(), 0);
        }
        drop(sender);
        assert_eq!(reader.read(&mut part).await?, 0);
        Ok(())
    }
}
