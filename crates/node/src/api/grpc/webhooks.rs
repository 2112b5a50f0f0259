//! The service `brama.v1.Webhooks`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use brama_core::command::Caller;
use brama_core::command::reply::Reply;
use brama_core::webhook::{Action, Receiver, Settings, WebhookCommand};
use brama_core::{Command, Machine, Name};
use brama_proto::v1::webhooks_server::Webhooks;
use brama_proto::{convert, v1};

use super::{RpcResult, open, read_frozen, selector};
use crate::api::Api;
use crate::errors;
use crate::tasks::webhooks::Target;

#[tonic::async_trait]
impl Webhooks for Api {
    async fn add_webhook(
        &self,
        request: Request<v1::AddWebhookRequest>,
    ) -> RpcResult<v1::AddWebhookResponse> {
        let (message, deadline) = open(request)?;
        Target::parse(&message.url).map_err(|problem| errors::invalid("url", problem))?;
        let key: [u8; 32] = rand::random();
        let settings = Settings {
            receiver: Receiver {
                url: message.url.into(),
                key,
                routing_key: message.routing_key.map(Into::into),
            },
            format: convert::webhook_format(message.format).map_err(errors::refusal)?,
            selector: selector(message.selector)?,
            min_duration_ms: message.min_duration_ms.unwrap_or_default(),
            resolve_after_ms: message.resolve_after_ms,
        };
        let caller = convert::caller(message.actor, message.origin);
        let (_, header) = self
            .change_webhook(&message.name, Action::Add(settings), caller, deadline)
            .await?;
        Ok(Response::new(v1::AddWebhookResponse {
            header,
            secret: format!("whsec_{}", STANDARD.encode(key)),
        }))
    }

    async fn list_webhooks(
        &self,
        request: Request<v1::ListWebhooksRequest>,
    ) -> RpcResult<v1::ListWebhooksResponse> {
        let (message, deadline) = open(request)?;
        self.prepare_read(message.consistency, deadline).await?;
        let (webhooks, revision, level) = self.replica.read(|machine| {
            (
                machine.webhooks().clone(),
                machine.revision(),
                machine.feature_level(),
            )
        });
        let listed = webhooks.iter().map(|webhook| v1::Webhook {
            resolve_after_ms: webhook.settings.resolves_after_ms(level),
            ..webhook.into()
        });
        Ok(Response::new(v1::ListWebhooksResponse {
            header: self.header(revision),
            webhooks: listed.collect(),
        }))
    }

    async fn remove_webhook(
        &self,
        request: Request<v1::RemoveWebhookRequest>,
    ) -> RpcResult<v1::RemoveWebhookResponse> {
        let (message, deadline) = open(request)?;
        let caller = convert::caller(message.actor, message.origin);
        let (before, name) = (self.replica.read(Machine::freeze), message.name.clone());
        let (reply, header) = self
            .change_webhook(&message.name, Action::Remove, caller, deadline)
            .await?;
        let existed = reply == Reply::WebhookRemoved { existed: true };
        let count = move |machine: &Machine| {
            let webhook = machine.webhooks().get(&name).filter(|_| existed);
            webhook.map_or(0, |webhook| machine.open_incidents(webhook) as u64)
        };
        Ok(Response::new(v1::RemoveWebhookResponse {
            header,
            existed,
            open_incidents: read_frozen(before, count).await?,
        }))
    }

    async fn pause_webhook(
        &self,
        request: Request<v1::PauseWebhookRequest>,
    ) -> RpcResult<v1::WebhookResponse> {
        let (message, deadline) = open(request)?;
        let caller = convert::caller(message.actor, message.origin);
        let (_, header) = self
            .change_webhook(&message.name, Action::Pause, caller, deadline)
            .await?;
        Ok(Response::new(v1::WebhookResponse { header }))
    }

    async fn resume_webhook(
        &self,
        request: Request<v1::ResumeWebhookRequest>,
    ) -> RpcResult<v1::WebhookResponse> {
        let (message, deadline) = open(request)?;
        let caller = convert::caller(message.actor, message.origin);
        let action = Action::Resume {
            drop_backlog: message.drop_backlog,
        };
        let (_, header) = self
            .change_webhook(&message.name, action, caller, deadline)
            .await?;
        Ok(Response::new(v1::WebhookResponse { header }))
    }

    async fn test_webhook(
        &self,
        request: Request<v1::TestWebhookRequest>,
    ) -> RpcResult<v1::TestWebhookResponse> {
        let (message, deadline) = open(request)?;
        self.prepare_read(None, deadline).await?;
        let webhook = self
            .replica
            .read(|machine| machine.webhooks().get(&message.name).cloned());
        let webhook = webhook.ok_or_else(|| errors::invalid("name", "is not the name of a webhook"))?;
        let sent = self.webhooks.send_test(&webhook, deadline).await;
        Ok(Response::new(v1::TestWebhookResponse {
            header: self.current_header(),
            delivered: sent.is_ok(),
            problem: sent.err().map(|problem| problem.to_string()),
        }))
    }
}

impl Api {
    async fn change_webhook(
        &self,
        name: &str,
        action: Action,
        caller: Caller,
        deadline: Instant,
    ) -> Result<(Reply, Option<v1::ResponseHeader>), Status> {
        let name = Name::new(name);
        let command = Command::Webhook(Box::new(WebhookCommand { name, action, caller }));
        let (reply, revision) = self.apply(Ok(command), deadline).await?;
        Ok((reply, self.header(revision)))
    }
}
