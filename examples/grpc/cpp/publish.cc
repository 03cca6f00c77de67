// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
#include <random>
#include <stdexcept>

#include "nodes.h"

using namespace ottla::v1;

std::string RandomId() {
  std::random_device random;
  std::string id;
  for (int part = 0; part < 4; part++) id += std::to_string(random()) + "-";
  return id;
}

// Stores a record once. All attempts have the same id, which the cluster remembers for five minutes.
PublishedRecord Publish(Nodes& nodes, const std::string& topic, const Record& record) {
  PublishRequest request;
  request.set_topic(topic);
  request.set_request_id(RandomId());
  *request.add_records() = record;
  for (int attempt = 0; attempt < 50; attempt++) {
    grpc::ClientContext context;
    context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(2));
    Nodes::AddLogin(context);
    PublishResponse response;
    auto status = nodes.Current().Publish(&context, request, &response);
    if (status.ok()) return response.records(0);
    nodes.FailOver(status, &context);
  }
  throw std::runtime_error("no node has confirmed the record: it may or may not be stored");
}

int main(int, char** arguments) {
  Nodes nodes(arguments[1]);
  for (std::string line; std::getline(std::cin, line);) {
    Record record;
    if (auto key = line.substr(0, line.find(' ')); !key.empty()) record.set_key_text(key);
    record.set_value_text(line);
    auto stored = Publish(nodes, arguments[2], record);
    std::cout << stored.partition() << " " << stored.offset() << " " << line << std::endl;
  }
}
