//! The service `brama.v1.Backups`.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use brama_proto::v1;
use brama_proto::v1::backups_server::Backups;
use v1::consistency::Level;

use super::{RpcResult, open};
use crate::access;
use crate::api::Api;

#[tonic::async_trait]
impl Backups for Api {
    type CreateStream = BoxStream<'static, Result<v1::BackupChunk, Status>>;

    async fn create(&self, request: Request<v1::BackupRequest>) -> RpcResult<Self::CreateStream> {
        let (request, deadline) = open(request)?;
        let asked_at = tokio::time::Instant::now();
        self.prepare_read(request.consistency, deadline).await?;
        let current_at = match request.consistency.and_then(|consistency| consistency.level) {
            None | Some(Level::Linearizable(_)) => Some(asked_at),
            Some(_) => self.backups.confirm().await,
        };
        let chunks = self.backups.begin(request.with_history, current_at)?;
        let caller = access::current().map(|caller| caller.to_string());
        tracing::info!(caller, with_history = request.with_history, "sending a backup");
        let stopping = self.end_streams.clone();
        let checked = chunks.map(move |chunk| match stopping.is_cancelled() {
            true => Err(Status::unavailable(
                "the node is stopping: make the backup on another one",
            )),
            false => chunk,
        });
        Ok(Response::new(checked.boxed()))
    }
}
