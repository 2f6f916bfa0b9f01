// Package pixel turns image files into model input. It decodes and resizes images into records,
// which are square uint8 images as stored in a pack. Gather then selects records and warps, colours
// and normalises them in one pass.
//
// Its C++ library (csrc/, built into libmppixel by make) needs libjpeg-turbo but not libtorch.
// Formats other than JPEG are decoded in Go. The package must not import the rest of this module
// apart from internal/badinput, because data imports it.
//
// Pixels are interleaved uint8 RGB, top row first (HWC). Start reading at DecodeRecords and Gather,
// then at Warp. csrc/warp.h has the per-pixel arithmetic for both CPU and GPU.
package pixel

/*
#cgo CFLAGS: -O2
#cgo LDFLAGS: -L${SRCDIR}/../../build/lib -Wl,--enable-new-dtags -Wl,-rpath,${SRCDIR}/../../build/lib -lmppixel
#cgo noescape mpp_gather
#cgo nocallback mpp_gather
#cgo noescape mpp_gather_u8
#cgo nocallback mpp_gather_u8
#include "csrc/pixel.h"
*/
import "C"

import (
	"bytes"
	"errors"
	"fmt"
	"unsafe"

	"mp/internal/badinput"
)

// DefaultSize is the width and height of a MiniPlaces image, and RecordBytes its decoded size. Records of
// other packs are squares of MinSize to MaxSize pixels.
const (
	DefaultSize = C.MPP_SIDE
	MinSize     = C.MPP_MIN_SIDE
	MaxSize     = C.MPP_MAX_SIDE
	RecordBytes = DefaultSize * DefaultSize * 3
)

// ErrData is wrapped by errors about image data that is truncated, corrupt, or of the wrong format
// or size.
var ErrData = badinput.New("bad image data")

// ErrArgument is wrapped by errors about invalid arguments, such as an index that is out of range.
var ErrArgument = errors.New("bad argument")

// message is a buffer for an error message from the C library.
type message [C.MPP_ERROR_BYTES]C.char

func (m *message) pointer() *C.char { return &m[0] }

// toError converts the status of a C call into an error that starts with op.
func (m *message) toError(op string, status C.int) error {
	if status == C.MPP_OK {
		return nil
	}
	text := m.text()
	switch status {
	case C.MPP_DATA:
		return fmt.Errorf("%s: %w: %s", op, ErrData, text)
	case C.MPP_ARGUMENT:
		return fmt.Errorf("%s: %w: %s", op, ErrArgument, text)
	}
	return fmt.Errorf("%s: %s", op, text)
}

func (m *message) text() string {
	b := unsafe.Slice((*byte)(unsafe.Pointer(m)), len(m))
	if end := bytes.IndexByte(b, 0); end >= 0 {
		b = b[:end]
	}
	return string(b)
}
