// Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC.
#include <algorithm>
#include <future>
#include <stdexcept>
#include <string>

#include "nodes.h"

using namespace ottla::v1;

// The node responds every second, so three seconds of silence mean that it hangs. Cancelling ends the wait.
template <typename Wait>
auto WithWatchdog(grpc::ClientContext& context, Wait wait) {
  auto result = std::async(std::launch::async, wait);
  if (result.wait_for(std::chrono::seconds(3)) == std::future_status::timeout) context.TryCancel();
  return result.get();
}

// Replace this with your own work.
void Process(const ReceivedRecord& received) {
  const auto& record = received.record();
  std::cout << received.partition() << " " << record.offset() << " " << record.value_text() << std::endl;
  if (record.value_text() == "rotten") throw std::invalid_argument("the fruit is rotten");
}

// Processes the records of one stream, and returns why the stream has ended.
grpc::Status Consume(Nodes::Client& client, const std::string& topic) {
  ConsumeRequest first;
  auto* subscription = first.mutable_subscribe();
  subscription->set_group("billing");
  subscription->add_topics(topic);
  subscription->set_text(true);
  subscription->set_max_deliveries(20);
  subscription->set_keepalive_ms(1000);
  grpc::ClientContext context;
  Nodes::AddLogin(context);
  auto stream = WithWatchdog(context, [&] { return client.Consume(&context); });
  stream->Write(first);  // If Write fails, the stream has ended, and Finish returns the reason.
  for (ConsumeResponse response; WithWatchdog(context, [&] { return stream->Read(&response); });) {
    for (const auto& received : response.records()) {
      ConsumeRequest request;
      try {
        Process(received);
        request.add_ack(received.ack_id());
      } catch (const std::exception& error) {
        auto* nack = request.add_nack();
        nack->set_ack_id(received.ack_id());
        std::string message = error.what();  // it may quote any bytes, but Protobuf takes only valid UTF-8
        std::ranges::replace_if(message, [](unsigned char byte) { return byte > 127; }, '?');
        nack->mutable_reason()->set_message(message);  // without a name, the node calls it Nacked
      }
      stream->Write(request);
    }
  }
  return stream->Finish();
}

int main(int, char** arguments) {
  Nodes nodes(arguments[1]);
  while (true) nodes.FailOver(Consume(nodes.Current(), arguments[2]));
}
