// Arguments: publish|consume ADDRESSES TOPIC.
var nodes = new Nodes(args[1]);
var topic = args[2];
await (args[0] switch
{
    "publish" => Publish(),
    "consume" => Consume(),
    _ => throw new ArgumentException($"unknown command {args[0]}: use publish or consume"),
});

// Publishes each line of the input, with the first word as the key.
async Task Publish()
{
    while (Console.ReadLine() is { } line)
    {
        var key = line.Split(' ')[0];
        var records = new[] { new { keyText = key == "" ? null : key, valueText = line } };
        // All attempts have the same id, which the cluster remembers for five minutes.
        var response = await nodes.Call("Publish", new { topic, records, requestId = Guid.NewGuid() });
        var stored = response["records"]![0]!;
        Console.WriteLine($"{stored["partition"]} {stored["offset"]} {line}");
    }
}

// Prints and acknowledges records for the group billing.
async Task Consume()
{
    const string group = "billing";
    // One record at a time, so that other workers get the rest. After five deliveries, a record is a dead letter.
    var pull = new { group, topics = new[] { topic }, text = true, maxRecords = 1, maxDeliveries = 5, maxWaitMs = 1000 };
    while (true)
    {
        if ((await nodes.Call("Pull", pull))["records"]!.AsArray() is not [{ } received]) continue;
        var ackId = (string)received["ackId"]!;
        Console.WriteLine($"{received["partition"]} {received["record"]!["offset"]} {received["record"]!["valueText"]}");
        await nodes.Call("Acknowledge", new { group, ack = new[] { ackId } });
    }
}
