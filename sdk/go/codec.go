package hasys

import "google.golang.org/protobuf/proto"

// codec uses the current protobuf library. The built-in codec of gRPC up to 1.33, which Debian 12 ships, supports only
// messages of the older library.
type codec struct{}

func (codec) Name() string { return "proto" }

func (codec) Marshal(message interface{}) ([]byte, error) {
	return proto.Marshal(message.(proto.Message))
}

func (codec) Unmarshal(data []byte, message interface{}) error {
	return proto.Unmarshal(data, message.(proto.Message))
}
