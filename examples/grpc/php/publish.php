<?php
// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
require __DIR__ . "/nodes.php";

$nodes = new Nodes($argv[1]);
while (($line = fgets(STDIN)) !== false) {
    $value = rtrim($line, "\r\n");
    $key = explode(" ", $value)[0];
    $record = ["keyText" => $key === "" ? null : $key, "valueText" => $value];
    // All attempts have the same id, which the cluster remembers for five minutes.
    $request = ["topic" => $argv[2], "records" => [$record], "requestId" => bin2hex(random_bytes(16))];
    [$stored] = $nodes->call("Publish", $request)["records"];
    echo "$stored[partition] $stored[offset] $value\n";
}
