//! Connects the web console to the HTTP listener, and to the gateway through which the console
//! calls the AWS APIs.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use casemate_aws_wire::limits::BODY_BYTES;
use casemate_aws_wire::{Region, Result};
use casemate_console::{Console, KeyType, Services, Sessions};
use casemate_control_plane::ApiSettings;
use casemate_iam::policy::ActionScope;
use casemate_iam::{Call, CallLog, Federation, Gateway, Origin, Reply};
use casemate_installation::Backend;
use casemate_installation::config::Config;
use casemate_service::http::{Content, read_body};
use casemate_service::with_request_id;
use http::header::{ACCEPT, AUTHORIZATION, HeaderValue, LOCATION};
use http_body_util::Full;

use super::api::header;
use super::metrics::Metrics;
use super::{Request, Response, response, trust_anchor};

struct GatewayServices {
    action_scopes: Vec<ActionScope>,
    config: Config,
    federation: Federation,
    gateway: Arc<Gateway>,
    key_types: Vec<KeyType>,
    metrics: Arc<Metrics>,
    settings: ApiSettings,
}

impl Services for GatewayServices {
    fn call<'a>(&'a self, service: &'static str, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            let started = Instant::now();
            let result = self.gateway.call(service, call).await;
            let code = result.as_ref().map_or_else(|error| error.code.as_str(), |_| "OK");
            self.metrics.observe(service, code, started.elapsed());
            result
        })
    }

    fn check_health(&self) -> Result<()> {
        self.gateway.check_health()
    }

    fn events(&self) -> &CallLog {
        self.gateway.events()
    }

    fn federation(&self) -> &Federation {
        &self.federation
    }

    fn regions(&self) -> &[Region] {
        &self.settings.regions
    }

    fn certificate_authority(&self) -> Option<String> {
        trust_anchor::find(&self.config)
    }

    fn key_types(&self) -> &[KeyType] {
        &self.key_types
    }

    fn action_scopes(&self) -> &[ActionScope] {
        &self.action_scopes
    }
}

fn key_type(of_kms: casemate_kms::KeyType) -> KeyType {
    let casemate_kms::KeyType { spec, usage, secret_bytes, operations } = of_kms;
    KeyType { spec, usage, secret_bytes, operations }
}

pub(super) fn start(
    backend: &Backend,
    gateway: Arc<Gateway>,
    metrics: Arc<Metrics>,
) -> Result<Console> {
    let sessions = Sessions::open(backend.database.clone(), Arc::clone(&backend.iam));
    let sessions = Arc::new(backend.runtime.block_on(sessions)?);
    backend.runtime.spawn(Arc::clone(&sessions).delete_expired());

    let federation = Federation::new(Arc::clone(&backend.iam), Arc::clone(&gateway));
    let key_types = casemate_kms::key_types().into_iter().map(key_type).collect();
    let (config, settings) = (backend.config.clone(), backend.config.api_settings());
    let action_scopes = casemate_kms::action_scopes();
    let services = GatewayServices {
        action_scopes,
        config,
        federation,
        gateway,
        key_types,
        metrics,
        settings,
    };
    Ok(Console::new(Box::new(services), sessions))
}

/// Whether the request comes from a browser that has opened the endpoint's address: it asks for
/// HTML, and has no query and no signature.
pub(super) fn is_from_browser(request: &Request) -> bool {
    let headers = request.headers();
    let wants_page = headers.get(ACCEPT).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
    wants_page && request.uri().query().is_none() && !headers.contains_key(AUTHORIZATION)
}

pub(super) fn redirect() -> Response {
    let mut response = response(303, "text/plain", "");
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("/console/"));
    response
}

pub(super) async fn handle(
    console: &Console,
    request: Request,
    peer: IpAddr,
    secure: bool,
) -> Response {
    let (request, body) = request.into_parts();
    let body = read_body(body, BODY_BYTES).await;
    let origin = Origin::new(peer, header(&request, "user-agent").unwrap_or_default(), secure);
    let id = origin.request_id.clone();
    let page = with_request_id(id, console.handle(&request, body.as_deref(), origin)).await;
    page.map(|body| Full::new(Content::Public(body.into())))
}
