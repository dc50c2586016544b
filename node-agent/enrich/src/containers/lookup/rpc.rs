//! gRPC calls over a Unix socket, without generated clients.

use std::path::Path;

use anyhow::Context as _;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::response::REQUEST_TIMEOUT;

/// A gRPC connection to a runtime socket.
pub(super) struct Rpc(Grpc<Channel>);

impl Rpc {
    pub(super) async fn connect(socket: &Path) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(format!("unix:{}", socket.display()))
            .context("invalid socket path")?
            .connect_timeout(REQUEST_TIMEOUT)
            .timeout(REQUEST_TIMEOUT);
        let channel = endpoint.connect().await.context("failed to connect")?;
        Ok(Self(Grpc::new(channel)))
    }

    /// Calls `method`, which has the form `SERVICE/METHOD`. Returns `None` if the requested object
    /// doesn't exist or the server doesn't implement the method.
    pub(super) async fn call<Req, Resp>(
        &mut self,
        method: &str,
        request: Req,
    ) -> anyhow::Result<Option<Resp>>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        self.send(method, Request::new(request)).await
    }

    /// Calls a containerd method in the given namespace.
    pub(super) async fn call_in_namespace<Req, Resp>(
        &mut self,
        namespace: &str,
        method: &str,
        request: Req,
    ) -> anyhow::Result<Option<Resp>>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        let mut request = Request::new(request);
        let namespace = MetadataValue::try_from(namespace).context("invalid namespace")?;
        request
            .metadata_mut()
            .insert("containerd-namespace", namespace);
        self.send(method, request).await
    }

    async fn send<Req, Resp>(
        &mut self,
        method: &str,
        request: Request<Req>,
    ) -> anyhow::Result<Option<Resp>>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        self.0.ready().await.context("failed to connect")?;
        let path = PathAndQuery::try_from(format!("/{method}")).context("invalid method name")?;
        let response: Result<_, Status> = self
            .0
            .unary(request, path, ProstCodec::<Req, Resp>::default())
            .await;

        match response {
            Ok(response) => Ok(Some(response.into_inner())),
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => {
                Ok(None)
            }
            // containerd 1.x reports missing objects as an unknown error.
            Err(status) if status.message().contains("not found") => Ok(None),
            Err(status) => Err(status).with_context(|| format!("failed to call {method}")),
        }
    }
}
