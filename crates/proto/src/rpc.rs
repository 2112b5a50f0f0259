//! The unary methods of `brama.v1`: how each request is sent, and whether it may be repeated.

use tonic::{Request, Response, Status};

use self::Idempotency::{Idempotent, IdempotentById, NotIdempotent, Overwrites, ReadOnly};
use crate::authorization::Authorized;
use crate::transport::Proxied;
use crate::v1;

/// A connection that sends the token of the caller with each request.
pub type Channel = Authorized<Proxied<tonic::transport::Channel>>;

/// Whether a request may be sent again when its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Idempotency {
    /// It changes nothing. Several nodes may get it at the same time.
    ReadOnly,
    /// Applying it twice is the same as applying it once.
    Idempotent,
    /// It has an id, and is applied once for each id.
    IdempotentById,
    /// It sets values, so a repetition undoes what somebody else has set in between. The command
    /// line repeats it, as its user would. The client leaves the decision to the program.
    Overwrites,
    /// A repetition counts again, or fails because of the first attempt.
    NotIdempotent,
}

impl Idempotency {
    /// Whether a program may repeat the request without asking.
    pub fn is_repeatable(self) -> bool {
        match self {
            ReadOnly | Idempotent | IdempotentById => true,
            Overwrites | NotIdempotent => false,
        }
    }

    fn only_if(self, condition: bool) -> Self {
        if condition { self } else { NotIdempotent }
    }
}

/// The request of a unary method.
pub trait Rpc: Clone {
    /// The response of the method.
    type Response;

    /// Whether this request may be repeated.
    fn idempotency(&self) -> Idempotency;

    /// Makes one attempt.
    ///
    /// # Errors
    /// The node or the connection returns an error, or the response is larger than
    /// `max_response_bytes`.
    fn send(
        channel: Channel,
        request: Request<Self>,
        max_response_bytes: usize,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

macro_rules! methods {
    ($($module:ident::$client:ident {
        $($method:ident($request:ident) -> $response:ident, |$this:pat_param| $idempotency:expr;)*
    })*) => {
        $($(impl Rpc for v1::$request {
            type Response = v1::$response;

            fn idempotency(&self) -> Idempotency {
                let $this = self;
                $idempotency
            }

            async fn send(
                channel: Channel,
                request: Request<Self>,
                max_response_bytes: usize,
            ) -> Result<Response<v1::$response>, Status> {
                let client = v1::$module::$client::new(channel);
                client.max_decoding_message_size(max_response_bytes).$method(request).await
            }
        })*)*
    };
}

methods! {
    access_client::AccessClient {
        create_token(CreateTokenRequest) -> CreateTokenResponse, |_| NotIdempotent;
        list_tokens(ListTokensRequest) -> ListTokensResponse, |_| ReadOnly;
        revoke_token(RevokeTokenRequest) -> RevokeTokenResponse, |_| Idempotent;
    }
    circuits_client::CircuitsClient {
        register(RegisterRequest) -> RegisterResponse,
            |request| Idempotent.only_if(request.if_exists() != v1::IfExists::Unspecified);
        unregister(UnregisterRequest) -> UnregisterResponse, |_| Idempotent;
        // A repeated `clear` would also remove the registered value that the first one has shown.
        configure(ConfigureRequest) -> ConfigureResponse, |request| Overwrites.only_if(
            request.if_revision.is_none() && (request.name.is_none() || request.clear.is_empty())
        );
        get_config(GetConfigRequest) -> GetConfigResponse, |_| ReadOnly;
        status(StatusRequest) -> StatusResponse, |_| ReadOnly;
        list(ListRequest) -> ListResponse, |_| ReadOnly;
        available(AvailableRequest) -> AvailableResponse, |_| ReadOnly;
        acquire(AcquireRequest) -> AcquireResponse,
            |request| Idempotent.only_if(!request.permit_id.is_empty());
        report(ReportRequest) -> ReportResponse,
            |request| IdempotentById.only_if(request.session.is_some());
        success(SuccessRequest) -> OutcomeResponse,
            |request| IdempotentById.only_if(request.session.is_some());
        failure(FailureRequest) -> OutcomeResponse,
            |request| IdempotentById.only_if(request.session.is_some());
        open_circuit(OpenCircuitRequest) -> ManualResponse, |_| NotIdempotent;
        close_circuit(CloseCircuitRequest) -> ManualResponse, |_| NotIdempotent;
        reset_circuit(ResetCircuitRequest) -> ManualResponse, |_| NotIdempotent;
    }
    cluster_client::ClusterClient {
        status(ClusterStatusRequest) -> ClusterStatusResponse, |_| ReadOnly;
        add_learner(AddLearnerRequest) -> MembershipResponse, |_| NotIdempotent;
        promote(PromoteRequest) -> MembershipResponse, |_| NotIdempotent;
        remove(RemoveRequest) -> MembershipResponse, |_| NotIdempotent;
        transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse, |_| NotIdempotent;
        upgrade(UpgradeRequest) -> UpgradeResponse, |_| NotIdempotent;
    }
    monitor_client::MonitorClient {
        list_incidents(ListIncidentsRequest) -> ListIncidentsResponse, |_| ReadOnly;
        list_traffic(ListTrafficRequest) -> ListTrafficResponse, |_| ReadOnly;
        list_clients(ListClientsRequest) -> ListClientsResponse, |_| ReadOnly;
        list_callers(ListCallersRequest) -> ListCallersResponse, |_| ReadOnly;
        list_dependencies(ListDependenciesRequest) -> ListDependenciesResponse, |_| ReadOnly;
        get_identity(GetIdentityRequest) -> GetIdentityResponse, |_| ReadOnly;
        node_clients(NodeClientsRequest) -> NodeClientsResponse, |_| ReadOnly;
    }
    webhooks_client::WebhooksClient {
        add_webhook(AddWebhookRequest) -> AddWebhookResponse, |_| NotIdempotent;
        list_webhooks(ListWebhooksRequest) -> ListWebhooksResponse, |_| ReadOnly;
        remove_webhook(RemoveWebhookRequest) -> RemoveWebhookResponse, |_| Idempotent;
        pause_webhook(PauseWebhookRequest) -> WebhookResponse, |_| Overwrites;
        resume_webhook(ResumeWebhookRequest) -> WebhookResponse, |_| Overwrites;
        test_webhook(TestWebhookRequest) -> TestWebhookResponse, |_| NotIdempotent;
    }
    nodes_client::NodesClient {
        list(ListNodesRequest) -> ListNodesResponse, |_| ReadOnly;
    }
    control_client::ControlClient {
        set_mode(SetModeRequest) -> SetModeResponse, |_| Overwrites;
        bulk(BulkRequest) -> BulkResponse,
            |request| IdempotentById.only_if(!request.command_id.is_empty());
        preview_bulk(PreviewBulkRequest) -> PreviewBulkResponse, |_| ReadOnly;
        put_profile(PutProfileRequest) -> PutProfileResponse,
            |request| Overwrites.only_if(request.if_revision.is_none());
        remove_profile(RemoveProfileRequest) -> RemoveProfileResponse,
            |request| Overwrites.only_if(request.if_revision.is_none());
        list_profiles(ListProfilesRequest) -> ListProfilesResponse, |_| ReadOnly;
        set_limits(SetLimitsRequest) -> SetLimitsResponse, |_| Overwrites;
    }
    policies_client::PoliciesClient {
        export(ExportPoliciesRequest) -> ExportPoliciesResponse, |_| ReadOnly;
        list_kept(ListKeptRequest) -> ListKeptResponse, |_| ReadOnly;
        diff(DiffPoliciesRequest) -> ApplyPoliciesResponse, |_| ReadOnly;
        apply(ApplyPoliciesRequest) -> ApplyPoliciesResponse, |_| Overwrites;
    }
    fleet_client::FleetClient {
        sync(SyncRequest) -> SyncResponse, |request| IdempotentById.only_if(
            (request.items.is_empty() || request.session.is_some())
                && request.acquire.iter().all(|acquire| !acquire.permit_id.is_empty())
        );
    }
    history_client::HistoryClient {
        read(ReadHistoryRequest) -> ReadHistoryResponse, |_| ReadOnly;
        try_policy(TryPolicyRequest) -> TryPolicyResponse, |_| ReadOnly;
        audit(AuditRequest) -> AuditResponse, |_| ReadOnly;
    }
}
