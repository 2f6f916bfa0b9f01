package client

import (
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"mp/internal/plain"
)

// SanitizeMessage replaces control characters in all string fields of a protobuf message, in place. This
// prevents terminal and log injection through names and reasons sent by peers. Values of other
// types are ignored.
func SanitizeMessage(m any) {
	if p, ok := m.(proto.Message); ok {
		sanitizeFields(p.ProtoReflect())
	}
}

func sanitizeFields(m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.IsMap() { // the protocol has no map fields
			return true
		}
		if f.IsList() {
			sanitizeList(v.List(), f.Kind())
			return true
		}
		switch f.Kind() {
		case protoreflect.StringKind:
			if text := v.String(); plain.Sanitize(text) != text {
				m.Set(f, protoreflect.ValueOfString(plain.Sanitize(text)))
			}
		case protoreflect.MessageKind:
			sanitizeFields(v.Message())
		}
		return true
	})
}

func sanitizeList(list protoreflect.List, kind protoreflect.Kind) {
	switch kind {
	case protoreflect.StringKind:
		for i := range list.Len() {
			list.Set(i, protoreflect.ValueOfString(plain.Sanitize(list.Get(i).String())))
		}
	case protoreflect.MessageKind:
		for i := range list.Len() {
			sanitizeFields(list.Get(i).Message())
		}
	}
}

// SanitizingStream is a server stream that applies SanitizeMessage to every received message.
type SanitizingStream struct{ grpc.ServerStream }

// RecvMsg receives and sanitizes the next message.
func (s SanitizingStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		SanitizeMessage(m)
	}
	return err
}
