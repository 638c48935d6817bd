//! A stand-in for Argo's server, for `kubectl -n argo port-forward deployment/argo-server 2746:2746`.
//!
//! That command reads a Deployment or Service, finds its pod, and forwards to it. Where the real object is absent,
//! it gets made-up ones that lead to this node's port 2746. They are not stored, and other commands do not see
//! them: kubectl names its command in a header. The requests are authorized like any other.

use super::REST_PORT;
use crate::http::query::Query;
use crate::http::serve;
use crate::http::target::Target;
use crate::routes::stream;
use crate::state::ApiState;
use crate::verbs::read;
use axum::Router;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use gaggle_base::pods::{
    ByteStream, Connection, LogOptions, PIECE_BYTES, PodRef, PodStreams, Process, ProcessOptions, Reach,
    StreamError,
};
use gaggle_model::kinds::Subresource;
use gaggle_model::status::{ApiError, json_response};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

const NAMESPACE: &str = "argo";
const NAME: &str = "argo-server";
const POD: &str = "argo-server-built-in";
const LABEL: &str = "gaggle.dev/built-in";

/// What this node serves on [`REST_PORT`]. As an extension of the API's router, it enables the stand-in.
#[derive(Clone)]
pub struct ArgoServer {
    /// Answers Argo's REST requests.
    pub router: Router,
    /// For the TLS handshake of each connection.
    pub tls: Arc<rustls::ServerConfig>,
    /// Cancelled to end the connections.
    pub stop: CancellationToken,
}

pub(crate) enum StandIn {
    Object(Value),
    Port(ArgoServer),
}

impl StandIn {
    /// The stand-in that answers a request, if any.
    pub(crate) fn of(state: &ApiState, target: &Target, query: &Query, parts: &Parts) -> Option<Self> {
        let server = parts.extensions.get::<ArgoServer>().filter(|_| target.namespace == NAMESPACE)?;
        let is_lookup = parts.method == Method::GET
            && parts.headers.get("kubectl-command").is_some_and(|command| command == "kubectl port-forward");
        let labels = json!({LABEL: NAME});
        let object = |name: &str, spec: Value| {
            let metadata = json!({"name": name, "namespace": NAMESPACE, "labels": labels});
            let kind = &target.kind;
            json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": metadata, "spec": spec})
        };
        let pod = || {
            let mut pod = object(POD, json!({"nodeName": state.node, "containers": [{"name": NAME}]}));
            pod["status"] = json!({"phase": "Running"});
            pod
        };
        let stand_in = match (target.kind.resource().as_str(), target.name.as_str(), target.subresource) {
            ("pods", POD, Some(Subresource::PortForward)) => Self::Port(server.clone()),
            _ if !is_lookup => return None,
            ("deployments.apps", NAME, None) => {
                Self::Object(object(NAME, json!({"selector": {"matchLabels": labels}})))
            }
            ("services", NAME, None) => {
                let ports = json!([{"name": "web", "port": REST_PORT, "targetPort": REST_PORT}]);
                Self::Object(object(NAME, json!({"selector": labels, "ports": ports})))
            }
            ("pods", POD, None) => Self::Object(pod()),
            ("pods", "", None) if query.text("labelSelector") == format!("{LABEL}={NAME}") => {
                Self::Object(json!({"apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [pod()]}))
            }
            _ => return None,
        };
        read::current(state, target).is_err().then_some(stand_in)
    }

    pub(crate) async fn answer(
        self,
        state: &ApiState,
        query: &Query,
        parts: Parts,
    ) -> Result<Response, ApiError> {
        match self {
            Self::Object(object) => Ok(json_response(200, &object)),
            Self::Port(server) => {
                let (namespace, name, node) = (NAMESPACE.into(), POD.into(), state.node.clone());
                let state = ApiState { pods: Arc::new(server), ..state.clone() };
                stream::forward(&state, PodRef { namespace, name, uid: POD.into(), node }, query, parts).await
            }
        }
    }
}

fn only_the_port() -> StreamError {
    StreamError::BadRequest(format!("the built-in {NAME} has only the port {REST_PORT}"))
}

#[async_trait::async_trait]
impl PodStreams for ArgoServer {
    async fn logs(&self, _: &PodRef, _: &LogOptions) -> Result<ByteStream, StreamError> {
        Err(only_the_port())
    }

    async fn process(&self, _: &PodRef, _: &ProcessOptions) -> Result<Process, StreamError> {
        Err(only_the_port())
    }

    /// Connects in memory, since another program may hold the TCP port.
    async fn port(&self, _: &PodRef, port: u16, _: Reach) -> Result<Box<dyn Connection>, StreamError> {
        if port != REST_PORT {
            return Err(only_the_port());
        }
        let ((near, far), Self { router, tls, stop }) = (tokio::io::duplex(PIECE_BYTES), self.clone());
        tokio::spawn(serve::connection(far, serve::Visitor::default(), tls.into(), router, stop));
        Ok(Box::new(near))
    }
}
