//! Lets all unary methods share one copy of tonic's code.
//!
//! tonic's functions are generic over the request and the response, so each method would have its own copy of them: a fifth of the code of the
//! node. `build.rs` makes the generated clients and servers call tonic with the two message types of this module instead.

use prost::{Message, bytes::Bytes};
use tonic::{
    Request, Response, Status,
    codec::{DecodeBuf, EncodeBuf},
    codegen::BoxFuture,
    server::UnaryService,
};

use crate::codec::{self, Decode, Encode};

/// A message of any type that is sent.
pub(crate) struct Outgoing(Box<dyn Encode + Send + Sync>);

impl Outgoing {
    fn new(message: impl Message + 'static) -> Self {
        Self(Box::new(message))
    }
}

impl Encode for Outgoing {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        self.0.encode_into(buffer)
    }
}

/// A received message that is not decoded yet.
pub(crate) struct Incoming(Bytes);

impl Decode for Incoming {
    fn decode_from(buffer: &mut DecodeBuf<'_>) -> Result<Self, Status> {
        Ok(Self(codec::take_all(buffer)))
    }
}

/// Prepares the request of a client.
pub(crate) fn request(request: Request<impl Message + 'static>) -> Request<Outgoing> {
    request.map(Outgoing::new)
}

/// Decodes the response that a client has received.
pub(crate) fn response<R: Message + Default>(
    response: Result<Response<Incoming>, Status>,
) -> Result<Response<R>, Status> {
    let (metadata, Incoming(message), extensions) = response?.into_parts();
    let message = codec::decode(message)?;
    Ok(Response::from_parts(metadata, message, extensions))
}

type Responding = BoxFuture<Response<Outgoing>, Status>;

/// Any unary method of a server.
pub(crate) struct Method(Box<dyn FnMut(Request<Incoming>) -> Responding + Send>);

impl Method {
    pub(crate) fn new<Q, S>(mut method: S) -> Self
    where
        Q: Message + Default,
        S: UnaryService<Q, Response: Message + 'static, Future: Send + 'static> + Send + 'static,
    {
        Self(Box::new(move |request| {
            let (metadata, extensions, Incoming(message)) = request.into_parts();
            let call = codec::decode(message)
                .map(|message| method.call(Request::from_parts(metadata, extensions, message)));
            Box::pin(async move { Ok(call?.await?.map(Outgoing::new)) })
        }))
    }
}

impl UnaryService<Incoming> for Method {
    type Response = Outgoing;
    type Future = Responding;

    fn call(&mut self, request: Request<Incoming>) -> Responding {
        (self.0)(request)
    }
}
