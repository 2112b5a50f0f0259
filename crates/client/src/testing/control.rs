//! The service `Control` of the fake cluster.

use brama_core::command::Command;
use brama_core::command::reply::Reply;
use brama_proto::status::refusal;
use brama_proto::v1::control_server::Control;
use brama_proto::{convert, v1};
use tonic::{Request, Response};

use super::services::{RpcResult, Services, unexpected};
use crate::base::random;

#[tonic::async_trait]
impl Control for Services {
    async fn set_mode(&self, request: Request<v1::SetModeRequest>) -> RpcResult<v1::SetModeResponse> {
        match self.apply(convert::set_mode(request.into_inner()))? {
            (Reply::Changed { circuit }, _) => Ok(Response::new(v1::SetModeResponse {
                header: None,
                circuit: Some((&*circuit).into()),
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn bulk(&self, request: Request<v1::BulkRequest>) -> RpcResult<v1::BulkResponse> {
        let bulk = convert::bulk(request.into_inner(), random::random());
        match self.apply(bulk.map(|bulk| Command::Bulk(Box::new(bulk))))? {
            (Reply::Bulk(status), _) => Ok(Response::new(v1::BulkResponse {
                removed: Some(status.kept.into()),
                header: None,
                command_id: status.id.to_be_bytes().to_vec(),
                matched: status.matched,
                changed: status.changed,
                refused: status.refused,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn preview_bulk(
        &self,
        request: Request<v1::PreviewBulkRequest>,
    ) -> RpcResult<v1::PreviewBulkResponse> {
        self.check_reachable()?;
        let command = request.into_inner().command.unwrap_or_default();
        let bulk = convert::bulk(command, 0).map_err(refusal)?;
        // All circuits are on one page, so there are no page tokens.
        let preview = self.reader_for(&bulk.selector).preview(&bulk, None, usize::MAX);
        Ok(Response::new(v1::PreviewBulkResponse {
            removed: Some(preview.kept.into()),
            header: None,
            circuits: preview.circuits.iter().map(Into::into).collect(),
            matched: preview.matched,
            refused: preview.refused,
            next_page_token: String::new(),
        }))
    }

    async fn put_profile(
        &self,
        request: Request<v1::PutProfileRequest>,
    ) -> RpcResult<v1::PutProfileResponse> {
        match self.apply(convert::put_profile(request.into_inner()))? {
            (Reply::ProfilePut { changed, revision }, _) => Ok(Response::new(v1::PutProfileResponse {
                changed,
                revision,
                ..Default::default()
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn remove_profile(
        &self,
        request: Request<v1::RemoveProfileRequest>,
    ) -> RpcResult<v1::RemoveProfileResponse> {
        match self.apply(Ok(convert::remove_profile(request.into_inner())))? {
            (Reply::ProfileRemoved { existed }, _) => Ok(Response::new(v1::RemoveProfileResponse {
                header: None,
                existed,
            })),
            (reply, _) => Err(unexpected(&reply)),
        }
    }

    async fn set_limits(&self, request: Request<v1::SetLimitsRequest>) -> RpcResult<v1::SetLimitsResponse> {
        self.apply(Ok(convert::set_limits(request.into_inner())))?;
        Ok(Response::new(v1::SetLimitsResponse { header: None }))
    }

    async fn list_profiles(
        &self,
        _: Request<v1::ListProfilesRequest>,
    ) -> RpcResult<v1::ListProfilesResponse> {
        self.check_reachable()?;
        let profiles = self.state.read(|machine| machine.profiles());
        Ok(Response::new(v1::ListProfilesResponse {
            header: None,
            profiles: profiles.iter().map(Into::into).collect(),
        }))
    }
}
