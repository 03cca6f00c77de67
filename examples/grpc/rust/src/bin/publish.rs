//! Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
use fruit::pb::{PublishRequest, PublishedRecord, Record};
use fruit::{Error, Nodes, within};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// Stores a record once. All attempts have the same id, which the cluster remembers for five minutes.
async fn publish(nodes: &mut Nodes, topic: &str, record: Record) -> Result<PublishedRecord, Error> {
    let request_id = uuid::Uuid::new_v4().to_string();
    let request = PublishRequest { topic: topic.into(), records: vec![record], request_id, ..Default::default() };
    for _ in 0..50 {
        match within(2, nodes.current().publish(request.clone())).await {
            Ok(response) => return Ok(response.into_inner().records[0]),
            Err(status) => nodes.fail_over(status).await?,
        }
    }
    Err("no node has confirmed the record: it may or may not be stored".into())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let args: Vec<_> = std::env::args().collect();
    let mut nodes = Nodes::connect(&args[1])?;
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let key_text = line.split(' ').next().filter(|word| !word.is_empty()).map(String::from);
        let record = Record { key_text, value_text: Some(line.clone()), ..Default::default() };
        let stored = publish(&mut nodes, &args[2], record).await?;
        println!("{} {} {line}", stored.partition, stored.offset);
    }
    Ok(())
}
