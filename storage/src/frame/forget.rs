//! Reads and writes FORGET frames.

use bytes::{Buf, BufMut, Bytes};
use common::units::TimestampMs;

use super::{
    FrameError, FrameFormat, KIND_FORGET, alone, kind, narrow, put_format, put_sized, sized,
};
use crate::batch::{BatchHeader, BatchView};

/// A FORGET frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForgetFrame {
    /// The id of the request. A repeated request with it gets the response of the first one.
    pub request_id: Bytes,
    /// The message ids that later records can use again.
    pub message_ids: Vec<Bytes>,
}

impl ForgetFrame {
    /// Returns whether a frame with this header and these bytes behind it is a FORGET.
    pub(crate) fn is_one(header: &BatchHeader, body: &[u8]) -> bool {
        header.is_hidden() && body.first() == Some(&KIND_FORGET)
    }

    /// Reads a FORGET frame; `None` for any other frame.
    pub fn parse(view: &BatchView) -> Result<Option<Self>, FrameError> {
        if !view.header.is_hidden() {
            return Ok(None);
        }
        let mut b = view.records();
        if kind(&mut b)? != KIND_FORGET {
            return Ok(None);
        }
        let request_id = sized(&mut b)?;
        if b.remaining() < 4 {
            return Err(FrameError::Cut);
        }
        let count = b.get_u32() as usize;
        // An id takes at least three bytes, which limits the allocation for a wrong count.
        let mut message_ids = Vec::with_capacity(count.min(b.remaining() / 3));
        for _ in 0..count {
            message_ids.push(sized(&mut b)?);
        }
        Ok(Some(Self {
            request_id,
            message_ids,
        }))
    }

    /// Returns a frame to append, which takes one offset.
    pub fn into_frame(self, now: TimestampMs) -> (BatchHeader, Bytes) {
        let body = self.encode();
        (alone(&body, self.message_ids.len(), now), body)
    }

    fn encode(&self) -> Bytes {
        let mut body = Vec::new();
        put_format(&mut body, FrameFormat::Forget1);
        put_sized(&mut body, &self.request_id);
        body.put_u32(narrow(self.message_ids.len()));
        for id in &self.message_ids {
            put_sized(&mut body, id);
        }
        body.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build_batch;

    #[test]
    fn a_forget_frame_is_read_back() {
        let frame = ForgetFrame {
            request_id: Bytes::from("r1"),
            message_ids: vec![Bytes::from("a"), Bytes::from(vec![7; 256])],
        };
        let (header, body) = frame.clone().into_frame(TimestampMs(9));
        assert_eq!((header.records_count, header.last_offset_delta), (2, 0));
        let view = BatchView::parse(build_batch(header, &body)).unwrap();
        assert_eq!(ForgetFrame::parse(&view), Ok(Some(frame)));
        let cut = BatchView::parse(build_batch(header, &body.slice(..body.len() - 1))).unwrap();
        assert_eq!(ForgetFrame::parse(&cut), Err(FrameError::Cut));
    }
}
