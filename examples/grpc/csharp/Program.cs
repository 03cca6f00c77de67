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
    // After 20 deliveries, which take over ten minutes, a record is a dead letter.
    var pull = new { group, topics = new[] { topic }, text = true, maxDeliveries = 20, maxWaitMs = 1000 };
    while (true)
    {
        if ((await nodes.Call("Pull", pull))["records"]!.AsArray() is not [{ } received]) continue;
        var ackId = (string)received["ackId"]!;
        try
        {
            Process(received);
        }
        catch (Exception error)
        {
            var reason = new { name = error.GetType().Name, message = error.Message };
            await nodes.Call("Acknowledge", new { group, nack = new[] { new { ackId, reason } } });
            continue;
        }
        await nodes.Call("Acknowledge", new { group, ack = new[] { ackId } });
    }
}

// Replace this with your own work.
void Process(System.Text.Json.Nodes.JsonNode received)
{
    var text = (string?)received["record"]!["valueText"];
    Console.WriteLine($"{received["partition"]} {received["record"]!["offset"]} {text}");
    if (text == "rotten") throw new ArgumentException("the fruit is rotten");
}
