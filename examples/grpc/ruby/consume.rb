# Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC.
require_relative "nodes"

# The node responds every second, so three seconds of silence mean that it hangs.
def start_watchdog(stream)
  Thread.new do
    sleep 3
    stream.cancel
  end
end

# Replace this with your own work.
def process(received)
  puts "#{received.partition} #{received.record.offset} #{received.record.value_text}"
  raise ArgumentError, "the fruit is rotten" if received.record.value_text == "rotten"
end

# Processes the records of one stream until it ends.
def consume(client, topic)
  subscription = { group: "billing", topics: [topic], text: true, max_deliveries: 20, keepalive_ms: 1000 }
  requests = Queue.new
  requests << Ottla::V1::ConsumeRequest.new(subscribe: subscription)
  stream = client.consume(Enumerator.produce { requests.pop || raise(StopIteration) }, return_op: true)
  watchdog = start_watchdog(stream)
  stream.execute.each do |response|
    watchdog.kill # processing may take any time
    response.records.each do |received|
      process(received)
      requests << Ottla::V1::ConsumeRequest.new(ack: [received.ack_id])
    rescue StandardError => error
      reason = { name: error.class.name, message: String.new(error.message, encoding: "UTF-8").scrub }
      requests << Ottla::V1::ConsumeRequest.new(nack: [{ ack_id: received.ack_id, reason: reason }])
    end
    watchdog = start_watchdog(stream)
  end
ensure
  watchdog&.kill
  requests.close
end

$stdout.sync = true
nodes = Nodes.new(ARGV[0])
loop do
  consume(nodes.current, ARGV[1])
  nodes.fail_over # the node is shutting down
rescue GRPC::BadStatus => error
  nodes.fail_over(error)
end
