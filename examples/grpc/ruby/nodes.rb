require "ottla/v1/messaging_services_pb"

# The connections to all nodes. A program uses one node until it fails, and then the next.
class Nodes
  OPTIONS = {
    "grpc.lb_policy_name" => "round_robin", # for a name that resolves to several nodes
    "grpc.enable_http_proxy" => 0, # remove this to use https_proxy
    "grpc.keepalive_time_ms" => 10_000,
    "grpc.keepalive_timeout_ms" => 2000,
    "grpc.http2.ping_timeout_ms" => 2000,
    "grpc.http2.bdp_probe" => 0, # on a slow link, these pings would time out behind the data
    "grpc.http2.lookahead_bytes" => 4 << 20
  }.freeze
  PERMANENT = [GRPC::InvalidArgument, GRPC::NotFound, GRPC::PermissionDenied, GRPC::Unauthenticated].freeze

  def initialize(addresses)
    @clients = addresses.split(",").map do |address|
      Ottla::V1::MessagingService::Stub.new(address, credentials, channel_args: OPTIONS.dup)
    end
  end

  def current = @clients.first

  # Changes to the next node. Exits after an error that every node would return.
  def fail_over(error = nil)
    abort error.details if PERMANENT.include?(error.class)
    warn error.details if error
    @clients.rotate!
    # The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
    # The jitter keeps its clients from returning together.
    @pause = @resumed && Time.now - @resumed < 3 ? [2 * @pause, 2].min : 0.1
    delay = error.respond_to?(:metadata) ? error.metadata["grpc-retry-pushback-ms"].to_f / 1000 : 0
    sleep [@pause, delay].max * rand(1.0..1.5)
    @resumed = Time.now
  end

  private

  # On a secure cluster, set CA_FILE and AUTHORIZATION.
  def credentials
    return :this_channel_is_insecure unless ENV["CA_FILE"]

    login = GRPC::Core::CallCredentials.new(proc { { "authorization" => ENV.fetch("AUTHORIZATION") } })
    GRPC::Core::ChannelCredentials.new(File.read(ENV["CA_FILE"])).compose(login)
  end
end
