package ops

// #include "csrc/collectives.h"
// #include "csrc/wordsum.h"
import "C"

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/internal/fastpath"
)

// NCCLEnvironment returns the variables that a process must set before its first use of NCCL, which reads them once; an empty value
// means unset. With loopback, NCCL opens no socket that another machine can reach.
func NCCLEnvironment(loopback bool) map[string]string {
	// These two would override the communicator's configuration and ID.
	env := map[string]string{"NCCL_COMM_BLOCKING": "0", "NCCL_COMM_ID": ""}
	if loopback {
		env["NCCL_SOCKET_IFNAME"] = "=lo"
		env["NCCL_NET"] = "Socket"
		env["NCCL_NET_PLUGIN"] = "none"
		env["NCCL_IB_DISABLE"] = "1"
		env["NCCL_RAS_ENABLE"] = "0"
		// NCCL would give these buffers to any local user who asks for them on its abstract Unix socket.
		env["NCCL_CUMEM_ENABLE"] = "0"
		env["NCCL_CUMEM_HOST_ENABLE"] = "0"
	}
	return env
}

// LoadNCCL loads the libnccl that came with torch and returns its version, such as "2.28.9". A GPU must be open.
func LoadNCCL() (string, error) {
	var message [C.MP_ERR]C.char
	var v C.int
	if err := ncclError(C.mp_nccl_load(&v, &message[0]), "load NCCL", &message); err != nil {
		return "", err
	}
	return fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100), nil
}

// NewCommunicatorID returns an ID that one rank creates and all ranks pass to NewCommunicator.
// LoadNCCL must have succeeded.
func NewCommunicatorID() ([]byte, error) {
	var message [C.MP_ERR]C.char
	id := make([]byte, C.MP_NCCL_ID)
	if err := ncclError(C.mp_nccl_id(cPointer[C.char](id), &message[0]), "create an NCCL ID", &message); err != nil {
		return nil, err
	}
	return id, nil
}

// Communicator is one rank of a non-blocking NCCL communicator. Its collectives do not use the device's
// thread, and Close may be called concurrently with the others. After an error, only Close may be
// called.
type Communicator struct {
	mu      sync.RWMutex // held for reading during calls, so that Close frees nothing that is in use
	comm    *C.mp_nccl   // nil: closed
	reserve torch.Tensor // see FreeReserve; undefined once it is freed
	device  *Device

	rank, size int
}

var errCommunicatorClosed = errors.New("the NCCL communicator is closed")

// NCCLInitTimeout limits the initialisation of a communicator.
const NCCLInitTimeout = 2 * time.Minute

// NewCommunicator starts to initialise a communicator in the background; see Ready. It waits for the device's
// thread, which must not be the caller.
func (d *Device) NewCommunicator(id []byte, rank, size int) (*Communicator, error) {
	if len(id) != C.MP_NCCL_ID {
		return nil, fmt.Errorf("initialise NCCL: the ID has %d bytes, not %d", len(id), C.MP_NCCL_ID)
	}
	reserve, err := d.reserveForNCCL()
	if err != nil {
		return nil, err
	}

	defer d.FastPaths().Enter(fastpath.NCCL, "ncclCommInitRankConfig", NCCLInitTimeout)()
	var message [C.MP_ERR]C.char
	var comm *C.mp_nccl
	status := C.mp_nccl_init(cPointer[C.char](id), C.int(rank), C.int(size), C.int(d.config.GPU), &comm, &message[0])
	if err := ncclError(status, "initialise NCCL", &message); err != nil {
		Free(reserve)
		return nil, err
	}

	d.communicators.Add(1)
	return &Communicator{comm: comm, reserve: reserve, device: d, rank: rank, size: size}, nil
}

// Ready reports whether initialisation is complete. It does not block.
func (c *Communicator) Ready() (bool, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.comm == nil {
		return false, errCommunicatorClosed
	}
	var message [C.MP_ERR]C.char
	var ready C.int
	err := ncclError(C.mp_nccl_ready(c.comm, &ready, &message[0]), "initialise NCCL", &message)
	return ready != 0, err
}

// CollectiveSum describes one rank's inputs and outputs in a sum over shards.
type CollectiveSum struct {
	Terms  FixedTerms       // this rank's, possibly none; read-only
	Events *ReadyEvents     // signal when ranges of the last vector are completely written; nil: after all enqueued work
	Format allreduce.Format // of the integers
	Sum    torch.Tensor     // [L], the result
	Tail   []float32        // receives the last elements of Sum
}

// Sum adds the shards' vectors of all ranks in fixed point, with the same result as allreduce.SumShards, the
// all-reduce over the ring. It blocks until the result is complete on this GPU, NCCL reports an error, or Close is
// called. finite is false if any term or sum is NaN or infinite, and busy is the GPU time.
//
// The result is valid only if Sum succeeds on every rank, because a rank that aborts can leave
// garbage on the others. After an error, call Close and synchronize the device before accessing
// s.Sum.
func (c *Communicator) Sum(s CollectiveSum) (finite bool, busy time.Duration, err error) {
	var result C.mp_nccl_result
	all := handles(s.Terms.Tensors)
	err = c.call("sum", func(message *C.char) C.int {
		return C.mp_nccl_sum(c.comm, unsafe.SliceData(all), s.Terms.shardsToC(), C.int(len(all)), formatToC(s.Format), s.Events.handle(), handle(s.Sum),
			cPointer[C.float](s.Tail), C.int64_t(len(s.Tail)), &result, message)
	})
	runtime.KeepAlive(s)
	return result.finite != 0, time.Duration(float64(result.seconds) * float64(time.Second)), err
}

// call runs a C function that uses the communicator, unless that is closed.
func (c *Communicator) call(what string, f func(message *C.char) C.int) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.comm == nil {
		return errCommunicatorClosed
	}
	var message [C.MP_ERR]C.char
	status := f(&message[0])
	if status != C.MP_OK {
		c.device.countReported(classifyError(C.GoString(&message[0])))
	}
	return ncclError(status, what, &message)
}

// SumWords replaces the first length elements of t by their sum over all ranks as 32-bit integers,
// after all enqueued work. It blocks and fails as Sum does.
func (c *Communicator) SumWords(t torch.Tensor, length int) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.comm == nil {
		return errCommunicatorClosed
	}
	var message [C.MP_ERR]C.char
	status := C.mp_nccl_sum_words(c.comm, handle(t), C.int64_t(length), &message[0])
	runtime.KeepAlive(t)
	return ncclError(status, "sum", &message)
}

// Close aborts the communicator, without waiting for other ranks. It may take a second. Call it once.
func (c *Communicator) Close() {
	C.mp_nccl_abort(c.comm)
	c.mu.Lock()
	defer c.mu.Unlock()
	C.mp_nccl_free(c.comm)
	c.comm = nil
	Free(c.reserve)
	c.device.communicators.Add(-1)
}

// ncclError is like statusError but blames the device only for a persistent error. After any other, the caller
// falls back to the ring.
func ncclError(status C.int, what string, message *[C.MP_ERR]C.char) error {
	if status == C.MP_OK {
		return nil
	}
	text := C.GoString(&message[0])
	if failure := asPersistent(classifyError(text)); failure != nil {
		return fmt.Errorf("%s: %w", what, failure)
	}
	return fmt.Errorf("%s: %s", what, text)
}
