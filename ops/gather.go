package ops

// #include "csrc/ops.h"
import "C"

import (
	"slices"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops/pixel"
)

// Legend: N images, S side of the image.

// Gathers says whether Gather runs on the device itself: on a CPU, and on a GPU with our CUDA library.
func (d *Device) Gathers() bool { return d.IsCPU() || C.mp_gather_kernel() != 0 }

// Gather returns what pixel.Gather makes of records, in spec's dtype and layout: images [N 3 S S]. The records, outside Go's heap,
// are copied to a GPU first, unless its Stage has done so.
func (s *Scope) Gather(records []byte, index []int32, warps []pixel.Warp, spec pixel.OutSpec) torch.Tensor {
	if s.err != nil {
		return torch.Tensor{}
	}
	if err := pixel.Check(len(records)/spec.RecordBytes(), index, warps, spec); err != nil {
		s.Fail(err)
		return torch.Tensor{}
	}
	n := len(index)
	images := s.roomFor(n, spec)
	if s.err != nil || n == 0 {
		return images
	}
	if s.device.IsCPU() {
		memory, err := Bytes(images)
		if err == nil {
			err = pixel.Gather(memory, records, index, warps, spec)
		}
		if err != nil {
			s.Fail(err)
		}
		return images
	}
	c := s.Child()
	defer c.Close()
	what := AppendOrders(nil, index, warps)
	c.gather(images, c.Records(records), From(c, what, int64(len(what))), n, spec)
	return images
}

// GatherResident is Gather of records that a GPU keeps: see Device.Keep.
func (s *Scope) GatherResident(key RecordsKey, index []int32, warps []pixel.Warp, spec pixel.OutSpec) torch.Tensor {
	return s.Run(func(c *Scope) torch.Tensor {
		records := c.Resident(key)
		if c.err == nil {
			c.Fail(pixel.Check(int(Numel(records.Shape()))/spec.RecordBytes(), index, warps, spec))
		}
		if c.err != nil || len(index) == 0 {
			return c.roomFor(0, spec)
		}
		orders := AppendOrders(nil, index, warps)
		return c.GatherOrdered(records, From(c, orders, int64(len(orders))), len(index), spec)
	})
}

// GatherOrdered is Gather on a GPU that has the records (see Records and Resident) and the orders, uint8 [OrderBytes * n], already. Whoever makes them checks them (pixel.Check).
func (s *Scope) GatherOrdered(records, orders torch.Tensor, n int, spec pixel.OutSpec) torch.Tensor {
	images := s.roomFor(n, spec)
	c := s.Child()
	defer c.Close()
	c.gather(images, records, orders, n, spec)
	return images
}

// roomFor returns n images [N 3 S S] that nobody has written yet.
func (s *Scope) roomFor(n int, spec pixel.OutSpec) torch.Tensor {
	d, format := Float32, formatContiguous
	if spec.DType == pixel.BF16 {
		d = BFloat16
	}
	if spec.Layout == pixel.NHWC {
		format = formatChannelsLast
	}
	return s.call("empty.memory_format", []int64{int64(n), 3, int64(spec.Size), int64(spec.Size)}, d, nil, s.device, nil, format)
}

// gather runs the kernel.
func (s *Scope) gather(images, records, orders torch.Tensor, n int, spec pixel.OutSpec) {
	if s.err != nil {
		return
	}
	out := C.mpp_out{from: C.int32_t(spec.RecordSide()), size: C.int32_t(spec.Size), dtype: C.int32_t(spec.DType), layout: C.int32_t(spec.Layout)}
	mean, scale := spec.Factors()
	for i := range mean {
		out.mean[i], out.scale[i] = C.float(mean[i]), C.float(scale[i])
	}
	message := s.message()
	if status := C.mp_gather(handle(records), handle(orders), C.int64_t(n), &out, handle(images), &message[0]); status != C.MP_OK {
		s.Fail(check(status, "gather", message))
	}
}

const warpBytes = int(unsafe.Sizeof(pixel.Warp{}))

// OrderBytes is the length of what AppendOrders adds for an image.
const OrderBytes = 4 + warpBytes

// AppendOrders adds index and warps as a GPU reads them: one after the other, as they lie in memory.
func AppendOrders(to []byte, index []int32, warps []pixel.Warp) []byte {
	return slices.Concat(to, BytesOf(index), BytesOf(warps))
}

// BytesOf is the memory of s's elements.
func BytesOf[T any](s []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(s))), len(s)*int(unsafe.Sizeof(*new(T))))
}
