// The connections to all nodes. A program uses one node until it fails, and then the next.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <fstream>
#include <iostream>
#include <random>
#include <sstream>
#include <thread>
#include <vector>

#include <grpcpp/grpcpp.h>

#include "ottla/v1/messaging.grpc.pb.h"

class Nodes {
 public:
  using Client = ottla::v1::MessagingService::Stub;

  // On a secure cluster, set CA_FILE and AUTHORIZATION.
  explicit Nodes(const std::string& addresses) {
    auto transport = grpc::InsecureChannelCredentials();
    if (const char* ca_file = std::getenv("CA_FILE")) {
      std::stringstream ca;
      ca << std::ifstream(ca_file).rdbuf();
      transport = grpc::SslCredentials({ca.str()});
    }
    grpc::ChannelArguments options;
    options.SetLoadBalancingPolicyName("round_robin");  // for a name that resolves to several nodes
    options.SetInt("grpc.enable_http_proxy", 0);  // remove this to use https_proxy
    options.SetInt("grpc.keepalive_time_ms", 10'000);
    options.SetInt("grpc.keepalive_timeout_ms", 2000);
    options.SetInt("grpc.http2.ping_timeout_ms", 2000);
    options.SetInt("grpc.http2.bdp_probe", 0);  // on a slow link, these pings would time out behind the data
    options.SetInt("grpc.http2.lookahead_bytes", 4 << 20);
    std::istringstream list(addresses);
    for (std::string address; std::getline(list, address, ',');) {
      clients_.emplace_back(grpc::CreateCustomChannel(address, transport, options));
    }
  }

  Client& Current() { return clients_[current_]; }

  static void AddLogin(grpc::ClientContext& context) {
    if (const char* login = std::getenv("AUTHORIZATION")) context.AddMetadata("authorization", login);
  }

  // Changes to the next node. Exits after an error that every node would return.
  void FailOver(const grpc::Status& status, const grpc::ClientContext* context = nullptr) {
    if (!status.ok()) std::cerr << status.error_message() << std::endl;
    for (auto code : {grpc::INVALID_ARGUMENT, grpc::NOT_FOUND, grpc::PERMISSION_DENIED, grpc::UNAUTHENTICATED}) {
      if (status.error_code() == code) std::exit(1);
    }
    current_ = (current_ + 1) % clients_.size();
    // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
    // The jitter keeps its clients from returning together.
    pause_ms_ = std::chrono::system_clock::now() - resumed_ < std::chrono::seconds(3) ? std::min(2 * pause_ms_, 2000) : 100;
    int ms = pause_ms_;
    if (context) {
      for (const auto& [key, value] : context->GetServerTrailingMetadata()) {
        if (key == "grpc-retry-pushback-ms") ms = std::max(ms, std::stoi(std::string(value.data(), value.size())));
      }
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(ms + std::random_device()() % (ms / 2)));
    resumed_ = std::chrono::system_clock::now();
  }

 private:
  std::vector<Client> clients_;
  size_t current_ = 0;
  int pause_ms_ = 0;
  std::chrono::system_clock::time_point resumed_;
};
