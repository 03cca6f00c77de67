//! The connections to all nodes. A program uses one node until it fails, and then the next.
use std::{collections::VecDeque, env, fs, time::Duration};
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

pub struct Nodes(VecDeque<Client>);

impl Nodes {
    pub fn connect(addresses: &str) -> Result<Self, Error> {
        Ok(Self(addresses.split(',').map(connect).collect::<Result<_, _>>()?))
    }

    pub fn current(&mut self) -> &mut Client {
        &mut self.0[0]
    }

    /// Changes to the next node. Returns an error that every node would return.
    pub async fn fail_over(&mut self, status: Status) -> Result<(), Status> {
        if let Code::InvalidArgument | Code::NotFound | Code::PermissionDenied | Code::Unauthenticated = status.code() {
            return Err(status);
        }
        eprintln!("{status}");
        self.0.rotate_left(1);
        tokio::time::sleep(Duration::from_millis(250)).await;
        Ok(())
    }
}

/// Limits the wait for a node. tonic's own timeouts do not cover connecting and reading a stream.
pub async fn within<T>(seconds: u64, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(Duration::from_secs(seconds), call).await;
    result.map_err(|_| Status::deadline_exceeded("the node does not respond"))?
}
