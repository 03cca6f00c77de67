PROTO = ../../../proto
NAMES = common log messaging
GENERATED = $(NAMES:%=ottla/v1/%.pb.o) ottla/v1/messaging.grpc.pb.o
# -Wno-cpp: Debian's Abseil includes <ciso646>, which C++20 has removed.
CXXFLAGS = -std=c++23 -Wno-cpp -I. $(shell pkg-config --cflags grpc++ protobuf)

all: publish consume

publish consume: %: %.cc nodes.h $(GENERATED)
	$(CXX) $(CXXFLAGS) $< $(GENERATED) $(shell pkg-config --libs grpc++ protobuf) -o $@

$(GENERATED:.o=.cc) &: $(NAMES:%=$(PROTO)/ottla/v1/%.proto)
	protoc -I$(PROTO) --cpp_out=. --grpc_out=. --plugin=protoc-gen-grpc=$(shell which grpc_cpp_plugin) $^
