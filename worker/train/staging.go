package train

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/ops"
	"mp/ops/pixel"
)

// slotKind holds everything about one shard that is constant in a graph. The shards of a step may differ in size.
type slotKind struct {
	stepShape
	shardKind        // the shard's size and attack phase
	spec             pixel.OutSpec
	views            int // of each image
	recordBytes      int // per view; 0 if the pack is cached on the device
	gatherArgsOffset int // of the arguments for the gather kernel, which follow the serialized inputs, by view
}

func newSlotKind(shape stepShape, shard shardKind, b *loader.Batch, packed []byte) slotKind {
	k := slotKind{stepShape: shape, shardKind: shard, spec: b.Spec, views: 1 + len(b.Views), gatherArgsOffset: align16(len(packed))}
	if !b.IsResident() {
		k.recordBytes = len(b.Records)
	}
	return k
}

// stagedBytes returns the size of the shard's serialized inputs and gather arguments.
func (k slotKind) stagedBytes() int { return k.gatherArgsOf(k.views) }

// gatherArgsOf returns the offset of a view's gather arguments in the shard's staged bytes.
func (k slotKind) gatherArgsOf(view int) int {
	return k.gatherArgsOffset + view*align16(k.n*ops.GatherArgBytes)
}

func align16(bytes int) int { return (bytes + 15) / 16 * 16 }

// stagingSlot is one shard's part of a stagingArea.
type stagingSlot struct {
	kind        slotKind
	offset      int            // of its staged bytes
	records     []torch.Tensor // per view, unless the pack is cached on the device
	sampleState torch.Tensor   // undefined unless the step has a sample state
}

// stagingArea holds the fixed-address tensors for one kind of step.
type stagingArea struct {
	slots  []stagingSlot // in the order of the step's shards
	host   []byte        // the staged bytes of all slots
	device torch.Tensor  // uint8 copy of host; allocated with the last slot
}

// hasSlot reports whether the slot with the given index is of kind k.
func (a *stagingArea) hasSlot(index int, k slotKind) bool {
	return index < len(a.slots) && a.slots[index].kind == k
}

// replaceSlots replaces the slots from index on by one of kind k. The earlier ones keep their contents.
func (a *stagingArea) replaceSlots(s *ops.Scope, index int, k slotKind) {
	a.freeFrom(index)
	allocate := func(bytes int) torch.Tensor { return s.Release(s.Zeros(ops.Uint8, int64(bytes))) }
	slot := stagingSlot{kind: k, offset: len(a.host)}
	for i := 0; i < k.views && k.recordBytes > 0; i++ {
		slot.records = append(slot.records, allocate(k.recordBytes))
	}
	if k.sampleStateBytes > 0 {
		slot.sampleState = allocate(k.sampleStateBytes)
	}
	a.slots = append(a.slots, slot)
	a.host = append(a.host, make([]byte, k.stagedBytes())...)
	if len(a.slots) == k.shards {
		a.device = allocate(len(a.host))
	}
	if s.Err() != nil {
		a.freeFrom(index)
	}
}

// fillSlot copies a shard's records to the device, and its other inputs to a.host. packed is from packInputs.
func (a *stagingArea) fillSlot(s *ops.Scope, index int, b *loader.Batch, packed []byte) {
	if s.Err() != nil {
		return
	}
	slot := &a.slots[index]
	staged := a.host[slot.offset:]
	copy(staged, packed)
	for i, v := range append([]*loader.Batch{b}, b.Views...) {
		if err := pixel.Check(len(v.Records)/v.Spec.RecordBytes(), v.Index, v.Warps, v.Spec); err != nil {
			s.Fail(err)
			return
		}
		copy(staged[slot.kind.gatherArgsOf(i):], ops.AppendGatherArgs(nil, v.Index, v.Warps))
		if slot.kind.recordBytes > 0 && s.Err() == nil {
			s.CopyInto(slot.records[i], s.Records(v.Records))
		}
	}
}

// readSlot enqueues the augmentation of a slot's images, and returns its inputs.
func (a *stagingArea) readSlot(s *ops.Scope, index int, j *Job) shardInputs {
	slot := &a.slots[index]
	k := slot.kind
	staged := s.Narrow(a.device, 0, int64(slot.offset), int64(k.stagedBytes()))
	views := make([]torch.Tensor, k.views)
	for view := range views {
		var records torch.Tensor
		if k.recordBytes > 0 {
			records = slot.records[view]
		} else {
			records = s.Resident(j.Data.Train.Hash())
		}
		gatherArgs := s.Narrow(staged, 0, int64(k.gatherArgsOf(view)), int64(k.n*ops.GatherArgBytes))
		views[view] = convertChannels(s, s.GatherOnDevice(records, gatherArgs, k.n, k.spec), j.Input.Channels)
	}
	in := unpackInputs(s, k.shardKind, staged)
	in.images = views[0]
	in.method.views = views[1:]
	return in
}

// sampleStates returns the slots' sample states, or nil if the step has none.
func (a *stagingArea) sampleStates() (all []torch.Tensor) {
	for _, slot := range a.slots {
		if slot.kind.sampleStateBytes > 0 {
			all = append(all, slot.sampleState)
		}
	}
	return all
}

// freeFrom frees the slots from index on.
func (a *stagingArea) freeFrom(index int) {
	if index == len(a.slots) {
		return
	}
	for _, slot := range a.slots[index:] {
		for _, t := range append(slot.records, slot.sampleState) {
			ops.Free(t)
		}
	}
	ops.Free(a.device)
	*a = stagingArea{slots: a.slots[:index], host: a.host[:a.slots[index].offset]}
}
