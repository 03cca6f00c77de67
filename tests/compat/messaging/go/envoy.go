// Reads an Envoy configuration from standard input and validates it against Envoy's own protos.
package main

import (
	"fmt"
	"io"
	"os"

	bootstrap "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"sigs.k8s.io/yaml"
)

func main() {
	text, err := io.ReadAll(os.Stdin)
	if err == nil {
		text, err = yaml.YAMLToJSONStrict(text)
	}
	found := &bootstrap.Bootstrap{}
	if err == nil {
		err = protojson.Unmarshal(text, found)
	}
	if err == nil {
		err = check(found)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// check validates a message recursively, because the generated validation does not look inside an Any.
func check(message proto.Message) error {
	if rules, ok := message.(interface{ ValidateAll() error }); ok {
		if err := rules.ValidateAll(); err != nil {
			return err
		}
	}
	if packed, ok := message.(*anypb.Any); ok {
		inner, err := packed.UnmarshalNew()
		if err != nil {
			return err
		}
		return check(inner)
	}
	var err error
	visit := func(each protoreflect.Value) {
		if err == nil {
			err = check(each.Message().Interface())
		}
	}
	message.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsMap() && field.MapValue().Message() != nil:
			value.Map().Range(func(_ protoreflect.MapKey, each protoreflect.Value) bool {
				visit(each)
				return err == nil
			})
		case field.IsList() && field.Message() != nil:
			for at := 0; at < value.List().Len(); at++ {
				visit(value.List().Get(at))
			}
		case !field.IsMap() && !field.IsList() && field.Message() != nil:
			visit(value)
		}
		return err == nil
	})
	return err
}
