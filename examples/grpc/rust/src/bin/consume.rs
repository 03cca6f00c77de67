//! Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC.
use std::io;

use fruit::pb::{ConsumeRequest, FailureReason, Nack, ReceivedRecord, Subscription};
use fruit::{Client, Error, Nodes, within};
use tokio::sync::mpsc::unbounded_channel;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

/// The node responds every second, so three seconds of silence mean that it hangs.
const MAX_SILENCE_S: u64 = 3;

/// Replace this with your own work.
fn process(received: ReceivedRecord) -> io::Result<()> {
    let record = received.record.unwrap_or_default();
    println!("{} {} {}", received.partition, record.offset, record.value_text());
    if record.value_text() == "rotten" {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the fruit is rotten"));
    }
    Ok(())
}

/// Processes the records of one stream until it ends.
async fn consume(client: &mut Client, topic: &str) -> Result<(), Status> {
    let subscription = Subscription {
        group: "billing".into(),
        topics: vec![topic.into()],
        text: true,
        max_deliveries: 20,
        keepalive_ms: 1000,
        ..Default::default()
    };
    let (requests, outgoing) = unbounded_channel();
    // If `send` fails, the stream has ended, and `message` returns the reason.
    let _ = requests.send(ConsumeRequest { subscribe: Some(subscription), ..Default::default() });
    let mut stream = within(MAX_SILENCE_S, client.consume(UnboundedReceiverStream::new(outgoing))).await?.into_inner();
    while let Some(response) = within(MAX_SILENCE_S, stream.message()).await? {
        for received in response.records {
            let ack_id = received.ack_id.clone();
            let mut request = ConsumeRequest::default();
            match process(received) {
                Ok(()) => request.ack.push(ack_id),
                Err(error) => {
                    let reason = FailureReason { name: format!("{:?}", error.kind()), message: error.to_string() };
                    request.nack.push(Nack { ack_id, reason: Some(reason), ..Default::default() });
                }
            }
            let _ = requests.send(request);
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let args: Vec<_> = std::env::args().collect();
    let mut nodes = Nodes::connect(&args[1])?;
    loop {
        let error = consume(nodes.current(), &args[2]).await.err();
        nodes.fail_over(error.unwrap_or_else(|| Status::ok("the node is shutting down"))).await?;
    }
}
