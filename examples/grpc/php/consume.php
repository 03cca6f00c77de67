<?php
// Prints and acknowledges records for the group billing. Arguments: ADDRESSES TOPIC.
require __DIR__ . "/nodes.php";

$nodes = new Nodes($argv[1]);
// One record at a time, so that a record that crashes the program uses up only its own deliveries.
$pull = ["group" => "billing", "topics" => [$argv[2]], "text" => true, "maxRecords" => 1, "maxWaitMs" => 1000];
while (true) {
    foreach ($nodes->call("Pull", $pull)["records"] as $received) {
        ["partition" => $partition, "record" => $record, "ackId" => $ackId] = $received;
        if ($received["delivery"] > 5) { // Pull has no max_deliveries
            $nodes->call("Acknowledge", ["group" => "billing", "nack" => [["ackId" => $ackId, "reject" => true]]]);
            continue;
        }
        echo "$partition $record[offset] $record[valueText]\n";
        $nodes->call("Acknowledge", ["group" => "billing", "ack" => [$ackId]]);
    }
}
