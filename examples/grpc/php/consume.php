<?php
// Prints and acknowledges records for the group billing. Arguments: ADDRESSES TOPIC.
require __DIR__ . "/nodes.php";

// Replace this with your own work.
function process(array $received): void
{
    ["partition" => $partition, "record" => $record] = $received;
    $text = $record["valueText"] ?? "";
    echo "$partition $record[offset] $text\n";
    if ($text === "rotten") {
        throw new DomainException("the fruit is rotten");
    }
}

$nodes = new Nodes($argv[1]);
// After 20 deliveries, which take over ten minutes, a record is a dead letter.
$pull = ["group" => "billing", "topics" => [$argv[2]], "text" => true, "maxDeliveries" => 20, "maxWaitMs" => 1000];
while (true) {
    foreach ($nodes->call("Pull", $pull)["records"] as $received) {
        try {
            process($received);
            $outcome = ["ack" => [$received["ackId"]]];
        } catch (Throwable $error) {
            $message = json_decode(json_encode($error->getMessage(), JSON_INVALID_UTF8_SUBSTITUTE));
            $reason = ["name" => $error::class, "message" => $message];
            $outcome = ["nack" => [["ackId" => $received["ackId"], "reason" => $reason]]];
        }
        $nodes->call("Acknowledge", ["group" => "billing"] + $outcome);
    }
}
