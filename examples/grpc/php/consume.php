<?php
// Prints and acknowledges records for the group billing. Arguments: ADDRESSES TOPIC.
require __DIR__ . "/nodes.php";

$nodes = new Nodes($argv[1]);
// One record at a time, so that other workers get the rest. After five deliveries, a record is a dead letter.
$pull = [
    "group" => "billing", "topics" => [$argv[2]], "text" => true,
    "maxRecords" => 1, "maxDeliveries" => 5, "maxWaitMs" => 1000,
];
while (true) {
    foreach ($nodes->call("Pull", $pull)["records"] as $received) {
        ["partition" => $partition, "record" => $record, "ackId" => $ackId] = $received;
        $text = $record["valueText"] ?? "";
        echo "$partition $record[offset] $text\n";
        $nodes->call("Acknowledge", ["group" => "billing", "ack" => [$ackId]]);
    }
}
