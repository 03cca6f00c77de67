# Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
require "securerandom"
require_relative "nodes"

# Stores a record once. All attempts have the same id, which the cluster remembers for five minutes.
def publish(nodes, topic, record)
  request = Ottla::V1::PublishRequest.new(topic: topic, records: [record], request_id: SecureRandom.uuid)
  50.times do
    return nodes.current.publish(request, deadline: Time.now + 2).records.first
  rescue GRPC::BadStatus => error
    nodes.fail_over(error)
  end
  abort "no node has confirmed the record: it may or may not be stored"
end

$stdout.sync = true
nodes = Nodes.new(ARGV[0])
$stdin.each_line(chomp: true) do |line|
  stored = publish(nodes, ARGV[1], { key_text: line[/\A[^ ]+/], value_text: line })
  puts "#{stored.partition} #{stored.offset} #{line}"
end
