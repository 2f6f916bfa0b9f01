package mppb

import (
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

func TestViewDeltaRoundTrip(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	view := func(number uint64) *View {
		v := &View{Number: number, Job: []string{"job-1", "job-2"}[random.IntN(8)/7], Reason: "for a reason", Directory: "run"}
		v.Spec = []byte(`{"name":"` + v.Job + `"}`)
		for _, id := range random.Perm(6)[:random.IntN(7)] {
			v.Members = append(v.Members, &Member{Worker: uint64(id + 1), Name: "worker", Address: "a:1", Shards: make([]uint32, random.IntN(2))})
		}
		return v
	}
	base := view(1)
	for i := range 1000 {
		v := view(uint64(i + 2))
		text, err := proto.Marshal(v.DeltaFrom(base))
		if err != nil {
			t.Fatal(err)
		}
		d := &View{}
		if err := proto.Unmarshal(text, d); err != nil {
			t.Fatal(err)
		}
		got, err := d.ApplyTo(base)
		if err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(got, v) {
			t.Fatalf("got %v, want %v", got, v)
		}
		base = v
	}
}

// The test uses reflection, so that it also covers fields that are added later.
func TestViewDeltaPreservesAllFields(t *testing.T) {
	v := &View{}
	m := v.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch {
		case f.Name() == "base" || f.Name() == "ranks" || f.IsList():
		case f.Kind() == protoreflect.StringKind:
			m.Set(f, protoreflect.ValueOfString("text"))
		case f.Kind() == protoreflect.BytesKind:
			m.Set(f, protoreflect.ValueOfBytes([]byte("bytes")))
		case f.Kind() == protoreflect.Uint64Kind:
			m.Set(f, protoreflect.ValueOfUint64(7))
		case f.Kind() == protoreflect.Uint32Kind:
			m.Set(f, protoreflect.ValueOfUint32(7))
		case f.Kind() == protoreflect.BoolKind:
			m.Set(f, protoreflect.ValueOfBool(true))
		case f.Name() == "data":
			v.Data = &Dataset{TrainSha256: "hash"}
		default:
			t.Fatalf("no test value for field %s", f.Name())
		}
	}
	v.Members = []*Member{{Worker: 3}}
	for _, base := range []*View{{Number: 1}, {Number: 1, Job: v.Job, Spec: v.Spec, Data: v.Data, Members: v.Members}} {
		if got, err := v.DeltaFrom(base).ApplyTo(base); err != nil || !proto.Equal(got, v) {
			t.Errorf("got %v, %v; want %v", got, err, v)
		}
	}
}

func TestViewDeltaRejectsWrongBase(t *testing.T) {
	d := (&View{Number: 3, Members: []*Member{{Worker: 1}}}).DeltaFrom(&View{Number: 2, Members: []*Member{{Worker: 1}}})
	for _, base := range []*View{nil, {Number: 1}, {Number: 2}} {
		if got, err := d.ApplyTo(base); err == nil || !strings.Contains(err.Error(), "view 3") {
			t.Errorf("base %v: got %v, %v; want an error", base, got, err)
		}
	}
}
