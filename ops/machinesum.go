package ops

// #include "csrc/machinesum.h"
import "C"

import (
	"runtime"
	"unsafe"
)

// MachineSum is a GPU's part of one hierarchical all-reduce: the collectives with the other GPUs of
// its machine. It implements allreduce.Machine. Its methods block and fail as Communicator.Sum does.
type MachineSum struct {
	comm       *Communicator
	sum        *C.mp_machine_sum
	args       CollectiveSum
	partBlocks int
}

// NewMachineSum starts a sum in buckets of bucketBlocks blocks, of which each rank copies partBlocks
// to the host. The caller must free it.
func (c *Communicator) NewMachineSum(s CollectiveSum, bucketBlocks, partBlocks int) (*MachineSum, error) {
	layout := C.mp_machine_layout{
		rank: C.int64_t(c.rank), size: C.int64_t(c.size), bucket_blocks: C.int64_t(bucketBlocks), part_blocks: C.int64_t(partBlocks),
	}
	var sum *C.mp_machine_sum
	all := handles(s.Terms.Tensors)
	err := c.call("start a sum", func(message *C.char) C.int {
		return C.mp_machine_sum_new(c.comm, unsafe.SliceData(all), s.Terms.shardsToC(), C.int(len(all)), formatToC(s.Format), s.Events.handle(), handle(s.Sum), layout, &sum, message)
	})
	if err != nil {
		return nil, err
	}
	return &MachineSum{comm: c, sum: sum, args: s, partBlocks: partBlocks}, nil
}

// ScatterExponents implements allreduce.Machine.
func (m *MachineSum) ScatterExponents(bucket int) ([]byte, error) {
	var part unsafe.Pointer
	err := m.comm.call("reduce-scatter exponents", func(message *C.char) C.int {
		return C.mp_machine_sum_scatter_exponents(m.sum, C.int64_t(bucket), &part, message)
	})
	if err != nil {
		return nil, err
	}
	return unsafe.Slice((*byte)(part), m.partBlocks), nil
}

// ScatterIntegers implements allreduce.Machine.
func (m *MachineSum) ScatterIntegers(bucket int) ([]int32, error) {
	var part unsafe.Pointer
	err := m.comm.call("reduce-scatter", func(message *C.char) C.int {
		return C.mp_machine_sum_scatter_integers(m.sum, C.int64_t(bucket), &part, message)
	})
	if err != nil {
		return nil, err
	}
	return unsafe.Slice((*int32)(part), m.partBlocks*FixedBlock), nil
}

// Gather implements allreduce.Machine.
func (m *MachineSum) Gather(bucket int) error {
	return m.comm.call("all-gather", func(message *C.char) C.int { return C.mp_machine_sum_gather(m.sum, C.int64_t(bucket), message) })
}

// Finish waits until the sum is complete on this GPU, fills its Tail, and reports whether all terms and sums are finite.
func (m *MachineSum) Finish() (finite bool, err error) {
	var isFinite C.int
	err = m.comm.call("all-gather", func(message *C.char) C.int {
		return C.mp_machine_sum_finish(m.sum, cPointer[C.float](m.args.Tail), C.int64_t(len(m.args.Tail)), &isFinite, message)
	})
	return isFinite != 0, err
}

// Free releases the buffers, including the slices that m has returned.
func (m *MachineSum) Free() {
	C.mp_machine_sum_free(m.sum)
	runtime.KeepAlive(m.args)
}
