//! Says which rights each method and each page needs.
//!
//! A request without a rule needs all rights. So a new method or page stays closed until somebody
//! gives it a rule here, and a test reminds them to.

use std::collections::HashMap;

use prost::Message as _;
use prost_types::FileDescriptorSet;

use brama_core::access::Role;

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    /// `None`: anybody may send it.
    pub(super) role: Option<Role>,
    /// Whether callers with limited scopes may send it. The service then checks the circuits that
    /// the request names, and leaves others out of the response.
    pub(super) allows_scopes: bool,
    /// Whether the certificate of a member is enough.
    pub(super) allows_nodes: bool,
    /// Whether the cookie of the dashboard is enough. It changes neither tokens nor members, so it
    /// gives no access that outlasts it.
    pub(super) allows_sessions: bool,
    /// Whether the response may be a stream, which must end with the rights of the caller.
    pub(super) is_stream: bool,
}

impl Rule {
    /// For requests without a rule.
    const CLOSED: Self = Self::new(Role::Admin, false);
    const PUBLIC: Self = Self {
        role: None,
        ..Self::new(Role::Observe, true)
    };

    const fn new(role: Role, allows_scopes: bool) -> Self {
        Self {
            role: Some(role),
            allows_scopes,
            allows_nodes: false,
            allows_sessions: !matches!(role, Role::Admin),
            is_stream: false,
        }
    }
}

/// Methods by their full names, with the lowest role that may call them, and whether callers with
/// limited scopes may.
const METHODS: &[(&str, Role, bool)] = &[
    ("brama.v1.Circuits.Register", Role::Report, true),
    ("brama.v1.Circuits.Unregister", Role::Operate, true),
    ("brama.v1.Circuits.Configure", Role::Operate, true),
    ("brama.v1.Circuits.GetConfig", Role::Observe, true),
    ("brama.v1.Circuits.Status", Role::Observe, true),
    ("brama.v1.Circuits.List", Role::Observe, true),
    ("brama.v1.Circuits.Available", Role::Observe, true),
    ("brama.v1.Circuits.Acquire", Role::Report, true),
    ("brama.v1.Circuits.Report", Role::Report, true),
    ("brama.v1.Circuits.ReportStream", Role::Report, true),
    ("brama.v1.Circuits.Success", Role::Report, true),
    ("brama.v1.Circuits.Failure", Role::Report, true),
    ("brama.v1.Circuits.OpenCircuit", Role::Operate, true),
    ("brama.v1.Circuits.CloseCircuit", Role::Operate, true),
    ("brama.v1.Circuits.ResetCircuit", Role::Operate, true),
    ("brama.v1.Control.SetMode", Role::Operate, true),
    ("brama.v1.Control.Bulk", Role::Operate, true),
    ("brama.v1.Control.PreviewBulk", Role::Operate, true),
    ("brama.v1.Control.PutProfile", Role::Operate, false),
    ("brama.v1.Control.RemoveProfile", Role::Operate, false),
    ("brama.v1.Control.ListProfiles", Role::Observe, true),
    ("brama.v1.Control.SetLimits", Role::Admin, false),
    ("brama.v1.Policies.Export", Role::Observe, true),
    ("brama.v1.Policies.ListKept", Role::Observe, true),
    ("brama.v1.Policies.Diff", Role::Observe, true),
    ("brama.v1.Policies.Apply", Role::Operate, true),
    ("brama.v1.Events.Subscribe", Role::Observe, true),
    ("brama.v1.Events.Watch", Role::Observe, true),
    ("brama.v1.Fleet.Sync", Role::Report, true),
    ("brama.v1.Fleet.Watch", Role::Observe, true),
    ("brama.v1.Backups.Create", Role::Admin, false),
    ("brama.v1.Cluster.Status", Role::Observe, true),
    ("brama.v1.Cluster.AddLearner", Role::Admin, false),
    ("brama.v1.Cluster.Promote", Role::Admin, false),
    ("brama.v1.Cluster.Remove", Role::Admin, false),
    ("brama.v1.Cluster.TransferLeader", Role::Admin, false),
    ("brama.v1.Cluster.Upgrade", Role::Admin, false),
    ("brama.v1.Nodes.List", Role::Observe, true),
    ("brama.v1.History.Audit", Role::Observe, true),
    ("brama.v1.History.Read", Role::Observe, true),
    ("brama.v1.History.TryPolicy", Role::Observe, true),
    ("brama.v1.Monitor.ListIncidents", Role::Observe, true),
    ("brama.v1.Monitor.ListTraffic", Role::Observe, true),
    ("brama.v1.Monitor.ListClients", Role::Observe, true),
    ("brama.v1.Monitor.ListCallers", Role::Observe, true),
    ("brama.v1.Monitor.ListDependencies", Role::Observe, true),
    ("brama.v1.Monitor.GetIdentity", Role::Observe, true),
    ("brama.v1.Monitor.NodeClients", Role::Observe, true),
    ("brama.v1.Webhooks.AddWebhook", Role::Admin, false),
    ("brama.v1.Webhooks.ListWebhooks", Role::Admin, false),
    ("brama.v1.Webhooks.RemoveWebhook", Role::Admin, false),
    ("brama.v1.Webhooks.PauseWebhook", Role::Admin, false),
    ("brama.v1.Webhooks.ResumeWebhook", Role::Admin, false),
    ("brama.v1.Webhooks.TestWebhook", Role::Admin, false),
    ("brama.v1.Access.CreateToken", Role::Admin, true),
    ("brama.v1.Access.ListTokens", Role::Admin, true),
    ("brama.v1.Access.RevokeToken", Role::Admin, true),
    // The protocol itself has no names of circuits.
    (
        "grpc.reflection.v1.ServerReflection.ServerReflectionInfo",
        Role::Observe,
        true,
    ),
    (
        "grpc.reflection.v1alpha.ServerReflection.ServerReflectionInfo",
        Role::Observe,
        true,
    ),
];

/// Nodes ask each other for their status and their clients.
const BETWEEN_NODES: &[&str] = &["brama.v1.Cluster.Status", "brama.v1.Monitor.NodeClients"];
/// The methods for administrators that change nothing.
const ADMIN_READS: &[&str] = &["brama.v1.Access.ListTokens"];

/// HTTP paths, except those of the methods below `/v1/`. `/metrics` has no names of circuits.
const PATHS: &[(&str, Rule)] = &[
    ("/metrics", Rule::new(Role::Observe, true)),
    ("/metrics/circuits", Rule::new(Role::Observe, true)),
    ("/openapi.json", Rule::new(Role::Observe, true)),
    ("/livez", Rule::PUBLIC),
    ("/readyz", Rule::PUBLIC),
    // The files of the dashboard, with the form to sign in.
    ("/", Rule::PUBLIC),
    ("/circuit", Rule::PUBLIC),
    ("/incidents", Rule::PUBLIC),
    ("/cluster", Rule::PUBLIC),
    ("/clients", Rule::PUBLIC),
    ("/service", Rule::PUBLIC),
];
/// Below these paths, everything is public: the files of the dashboard, and the health of the node.
const PUBLIC_FOLDERS: [&str; 2] = ["/ui/", "/grpc.health.v1.Health/"];
/// HTTP/JSON. Each valid token passes this rule. The method that the request calls has its own one.
const JSON_FOLDER: &str = "/v1/";

/// Whether the method with this full name changes nothing, as each one for observers.
pub(crate) fn is_for_observers(method: &str) -> bool {
    METHODS
        .iter()
        .any(|(name, role, _)| *name == method && *role == Role::Observe)
}

/// The rules of all requests, by path.
#[derive(Debug)]
pub(super) struct Rules {
    by_path: HashMap<String, Rule>,
}

impl Rules {
    /// Finds out from the descriptors which methods have streams as responses.
    pub(super) fn new(descriptors: &[&[u8]]) -> Result<Self, prost::DecodeError> {
        let rules = METHODS.iter().map(|(method, role, allows_scopes)| {
            let path = method
                .rsplit_once('.')
                .map(|(service, name)| format!("/{service}/{name}"));
            let mut rule = Rule::new(*role, *allows_scopes);
            rule.allows_nodes = BETWEEN_NODES.contains(method);
            rule.allows_sessions |= ADMIN_READS.contains(method);
            (path.unwrap_or_default(), rule)
        });
        let paths = PATHS.iter().map(|(path, rule)| ((*path).to_owned(), *rule));
        let mut by_path: HashMap<_, _> = rules.chain(paths).collect();
        for descriptors in descriptors {
            for file in FileDescriptorSet::decode(*descriptors)?.file {
                for service in &file.service {
                    for method in &service.method {
                        let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                        let rule = by_path.entry(path).or_insert(Rule::CLOSED);
                        rule.is_stream = method.server_streaming();
                    }
                }
            }
        }
        Ok(Self { by_path })
    }

    /// What a request for this path needs.
    pub(super) fn of(&self, path: &str) -> Rule {
        if let Some(rule) = self.by_path.get(path) {
            let is_health = path.starts_with(PUBLIC_FOLDERS[1]);
            return if is_health { Rule::PUBLIC } else { *rule };
        }
        if PUBLIC_FOLDERS.iter().any(|folder| path.starts_with(folder)) {
            Rule::PUBLIC
        } else if path.starts_with(JSON_FOLDER) {
            Rule {
                is_stream: true,
                allows_nodes: true,
                ..Rule::new(Role::Observe, true)
            }
        } else {
            Rule::CLOSED
        }
    }
}

#[cfg(test)]
mod tests {
    use brama_proto::json::POOL;

    use super::*;
    use crate::DESCRIPTORS;

    #[test]
    fn every_method_has_a_rule() {
        let rules: Vec<_> = METHODS.iter().map(|(method, ..)| *method).collect();
        for service in POOL.services() {
            for method in service.methods() {
                let name = method.full_name();
                assert!(rules.contains(&name), "decide who may call {name}, in METHODS");
            }
        }
    }

    #[test]
    fn what_has_no_rule_needs_all_rights() {
        let rules = Rules::new(&DESCRIPTORS).unwrap();
        for path in ["/brama.v1.Circuits/New", "/new", "/metrics/", "/ui", "//", ""] {
            assert_eq!(rules.of(path), Rule::CLOSED, "{path:?}");
        }
        assert!(rules.of("/brama.v1.Events/Watch").is_stream);
        assert!(!rules.of("/brama.v1.Circuits/List").is_stream);
        assert_eq!(rules.of("/grpc.health.v1.Health/Watch").role, None);
    }
}
