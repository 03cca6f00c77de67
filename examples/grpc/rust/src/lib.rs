//! The connections to all nodes. A program uses one node until it fails, and then the next.
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};
use std::{collections::VecDeque, env, fs};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::{Interceptor, interceptor::InterceptedService};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};

pub mod pb {
    tonic::include_proto!("ottla.v1");
}

pub type Client = pb::messaging_service_client::MessagingServiceClient<InterceptedService<Channel, Login>>;
pub type Error = Box<dyn std::error::Error>;

/// Adds the header `authorization` to each call.
pub struct Login(Option<AsciiMetadataValue>);

impl Interceptor for Login {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// On a secure cluster, set CA_FILE and AUTHORIZATION.
fn connect(address: &str) -> Result<Client, Error> {
    let (endpoint, login) = if let Ok(ca_file) = env::var("CA_FILE") {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(fs::read(ca_file)?));
        let endpoint = Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?;
        (endpoint, Some(env::var("AUTHORIZATION")?.parse()?))
    } else {
        (Endpoint::from_shared(format!("http://{address}"))?, None)
    };
    let endpoint = endpoint.http2_keep_alive_interval(Duration::from_secs(10)).keep_alive_timeout(Duration::from_secs(2));
    Ok(Client::new(InterceptedService::new(endpoint.connect_lazy(), Login(login))))
}

pub struct Nodes {
    clients: VecDeque<Client>,
    pause_ms: u64,
    resumed: Option<Instant>,
}

impl Nodes {
    pub fn connect(addresses: &str) -> Result<Self, Error> {
        let clients = addresses.split(',').map(connect).collect::<Result<_, _>>()?;
        Ok(Self { clients, pause_ms: 0, resumed: None })
    }

    pub fn current(&mut self) -> &mut Client {
        &mut self.clients[0]
    }

    /// Changes to the next node. Returns an error that every node would return.
    pub async fn fail_over(&mut self, status: Status) -> Result<(), Status> {
        if let Code::InvalidArgument | Code::NotFound | Code::PermissionDenied | Code::Unauthenticated = status.code() {
            return Err(status);
        }
        eprintln!("{status}");
        self.clients.rotate_left(1);
        // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
        // The jitter keeps its clients from returning together.
        let in_a_row = self.resumed.is_some_and(|time| time.elapsed().as_secs() < 3);
        self.pause_ms = if in_a_row { (2 * self.pause_ms).min(2000) } else { 100 };
        let delay = status.metadata().get("grpc-retry-pushback-ms");
        let ms = self.pause_ms.max(delay.and_then(|text| text.to_str().ok()?.parse().ok()).unwrap_or(0));
        tokio::time::sleep(Duration::from_millis(ms + RandomState::new().hash_one(ms) % (ms / 2))).await;
        self.resumed = Some(Instant::now());
        Ok(())
    }
}

/// Limits the wait for a node. tonic's own timeouts do not cover connecting and reading a stream.
pub async fn within<T>(seconds: u64, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(Duration::from_secs(seconds), call).await;
    result.map_err(|_| Status::deadline_exceeded("the node does not respond"))?
}
