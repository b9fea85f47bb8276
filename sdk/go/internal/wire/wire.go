// Package wire reads and writes the fields of the API that package pb leaves out.
package wire

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"coord.invalid/coord/internal/pb"
)

// Nodes returns a header's node, and its node list's epoch and addresses by name.
func Nodes(header *pb.ResponseHeader) (node string, epoch uint64, addresses map[string]string) {
	raw, _ := proto.Marshal(header)
	list, addresses := field(raw, 6), map[string]string{}
	epoch, _ = protowire.ConsumeVarint(field(list, 1))
	for _, one := range repeated(list, 2) {
		addresses[string(field(one, 1))] = string(field(one, 2))
	}
	return string(field(raw, 2)), epoch, addresses
}

// Loss returns a HeartbeatRequest that has only a Loss.
func Loss(group, member string, session []byte, slotTerm *pb.SlotTerm, reason string) proto.Message {
	term, _ := proto.Marshal(slotTerm)
	var loss []byte
	for i, value := range [][]byte{[]byte(group), []byte(member), session, term, []byte(reason)} {
		loss = append(loss, encode(protowire.Number(i+1), value)...)
	}
	request := &emptypb.Empty{}
	request.ProtoReflect().SetUnknown(encode(10, loss))
	return request
}

func encode(number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
}

func field(message []byte, number protowire.Number) []byte {
	return append(repeated(message, number), nil)[0]
}

func repeated(message []byte, number protowire.Number) (values [][]byte) {
	for {
		found, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return values
		}
		if value := message[protowire.SizeTag(found):size]; found == number {
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			values = append(values, value)
		}
		message = message[size:]
	}
}
