package checkpoint

import (
	"fmt"
	"strings"

	"mp/internal/pickle"
)

// storageRef is the persistent ID of a PyTorch storage, which holds the data of one or more
// tensors.
type storageRef struct {
	key   string
	dtype DType
	numel int64
}

// tensorRef is a strided view of a storage whose data has not been read yet. The offset and strides
// are in elements.
type tensorRef struct {
	storage storageRef
	offset  int64
	shape   []int64
	stride  []int64
}

func (storageRef) Kind() string { return "storage" }
func (tensorRef) Kind() string  { return "tensor" }

// maxPickle is the size limit of a checkpoint's pickle, in bytes. Tensor data does not count. The weights need less than
// 1 MiB; the rest is for training histories, which take 9 bytes a number.
const maxPickle = 256 << 20

func newLargePickleError() error {
	return malformed("the data other than tensors exceeds the limit of %d MiB: save the state_dict alone", maxPickle>>20)
}

// unpickle decodes the pickle at the start of in and returns its value and its length in bytes.
// Errors match ErrFormat.
func unpickle(in []byte) (value any, size int, err error) {
	return unpickleWithDTypes(in, map[string]DType{})
}

// unpickleWithDTypes is like unpickle, and also records the element type of each storage in types.
// The legacy format stores these types only in the pickle.
func unpickleWithDTypes(in []byte, types map[string]DType) (value any, size int, err error) {
	if len(in) > maxPickle {
		return nil, 0, newLargePickleError()
	}
	value, size, err = pickle.Load(in, pickle.Hooks{Call: emulateCall, Persistent: func(id any) (any, error) {
		ref, err := parseStorageID(id)
		if r, ok := ref.(storageRef); ok && err == nil {
			types[r.key] = r.dtype
		}
		return ref, err
	}})
	if err != nil {
		return nil, 0, malformed("%w", err)
	}
	return value, size, nil
}

// storageDType returns the element type of a storage class such as torch.FloatStorage. Old files
// use the classes in torch.cuda.
func storageDType(g pickle.Global) (DType, bool) {
	if isTorch := g.Module == "torch" || g.Module == "torch.cuda"; !isTorch || g.Name == "" {
		return 0, false
	}
	d := findDType(func(names dtypeNames) bool { return names.storage == g.Name })
	return d, d != 0
}

// parseTorchDType converts a global such as torch.float32 to a DType.
func parseTorchDType(v any) (DType, bool) {
	g, _ := v.(pickle.Global)
	d := findDType(func(names dtypeNames) bool { return names.torch == g.Name })
	return d, d != 0 && g.Module == "torch"
}

// emulateCall returns the value that calling the Python global g would build, without executing
// anything. Calls of unknown globals become opaque objects.
func emulateCall(g pickle.Global, args []any) (any, error) {
	switch g.Module + "." + g.Name {
	case "torch._utils._rebuild_tensor_v2", "torch._utils._rebuild_tensor", "torch._utils._rebuild_tensor_v3":
		return buildTensor(g, args)
	case "torch._utils._rebuild_parameter", "torch._utils._rebuild_parameter_with_state":
		if len(args) > 0 {
			if t, ok := args[0].(tensorRef); ok {
				return t, nil
			}
		}
	case "torch._tensor._rebuild_from_type_v2": // a tensor subclass: (function, type, arguments, attributes)
		if len(args) > 2 {
			f, _ := args[0].(pickle.Global)
			if items, ok := args[2].(*pickle.Tuple); ok && f.Module == "torch._utils" && strings.HasPrefix(f.Name, "_rebuild_tensor") {
				return emulateCall(f, items.Items)
			}
		}
	case "torch.Size":
		if len(args) == 1 {
			if t, ok := args[0].(*pickle.Tuple); ok {
				return t, nil
			}
		}
	case "torch.device":
		if len(args) > 0 {
			if s, ok := args[0].(string); ok {
				return s, nil
			}
		}
	case "numpy.core.multiarray.scalar", "numpy._core.multiarray.scalar":
		if x, ok := decodeNumpyScalar(args); ok {
			return x, nil
		}
	}
	return &pickle.Object{Class: g, Args: args}, nil
}

// decodeNumpyScalar decodes the arguments (dtype, bytes) of numpy's scalar constructor.
func decodeNumpyScalar(args []any) (any, bool) {
	if len(args) != 2 {
		return nil, false
	}
	d, _ := args[0].(*pickle.Object)
	b, _ := args[1].([]byte)
	if d == nil || len(d.Args) == 0 {
		return nil, false
	}
	types := map[any]DType{"f8": F64, "f4": F32, "f2": F16, "i8": I64, "i4": I32, "i2": I16, "i1": I8, "u1": U8, "b1": Bool}
	t := Tensor{DType: types[d.Args[0]], Data: b}
	if t.DType == 0 || len(b) != t.DType.Size() {
		return nil, false
	}
	return t.valueAt(0), true
}

// buildTensor emulates torch._utils._rebuild_tensor. Its arguments are storage, offset, size and
// stride. Version 2 adds requires_grad and hooks, which are ignored. Version 3 adds the element
// type, for untyped storages. A tensor of an unsupported type becomes an opaque object.
func buildTensor(g pickle.Global, args []any) (any, error) {
	if len(args) < 4 {
		return nil, fmt.Errorf("called with %d arguments", len(args))
	}
	if _, unknown := args[0].(*pickle.Object); unknown {
		return &pickle.Object{Class: g}, nil
	}

	storage, hasStorage := args[0].(storageRef)
	offset, hasOffset := args[1].(int64)
	shape, hasShape := parseIntTuple(args[2])
	stride, hasStride := parseIntTuple(args[3])
	hasLayout := hasOffset && hasShape && hasStride
	if !hasStorage || !hasLayout {
		return nil, fmt.Errorf("called with %s, %s, %s, %s",
			pickle.Kind(args[0]), pickle.Kind(args[1]), pickle.Kind(args[2]), pickle.Kind(args[3]))
	}

	if g.Name == "_rebuild_tensor_v3" && len(args) > 6 {
		d, ok := parseTorchDType(args[6])
		if !ok {
			return &pickle.Object{Class: g}, nil
		}
		storage.numel = storage.numel * int64(storage.dtype.Size()) / int64(d.Size())
		storage.dtype = d
	}
	t := tensorRef{storage, offset, shape, stride}
	return t, t.checkBounds()
}

func parseIntTuple(v any) ([]int64, bool) {
	t, ok := v.(*pickle.Tuple)
	if !ok || len(t.Items) > maxDims {
		return nil, false
	}
	out := make([]int64, len(t.Items))
	for i, item := range t.Items {
		if out[i], ok = item.(int64); !ok {
			return nil, false
		}
	}
	return out, true
}

// checkBounds returns an error if the tensor reaches outside its storage. An expanded tensor can still
// have more elements than the storage; tensorReader limits the memory that those use.
func (t tensorRef) checkBounds() error {
	size, err := tensorBytes(t.shape, t.storage.dtype)
	if err != nil {
		return err
	}
	if len(t.shape) != len(t.stride) || t.offset < 0 || t.offset > t.storage.numel {
		return fmt.Errorf("inconsistent shape %v, strides %v and offset %d", t.shape, t.stride, t.offset)
	}
	if size == 0 {
		return nil
	}

	last := t.offset
	for i, s := range t.shape {
		exceedsStorage := s > 1 && t.stride[i] > (t.storage.numel-last)/(s-1)
		if t.stride[i] < 0 || exceedsStorage {
			return fmt.Errorf("strides %v of shape %v exceed the storage of %d elements", t.stride, t.shape, t.storage.numel)
		}
		if s > 1 {
			last += (s - 1) * t.stride[i]
		}
	}
	if last >= t.storage.numel {
		return fmt.Errorf("shape %v, strides %v and offset %d exceed the storage of %d elements", t.shape, t.stride, t.offset, t.storage.numel)
	}
	return nil
}

// parseStorageID parses the persistent ID ('storage', type, key, location, numel[, view]). The
// location, such as cpu or cuda:0, is ignored. A storage of an unsupported type becomes an opaque
// object.
func parseStorageID(id any) (any, error) {
	t, ok := id.(*pickle.Tuple)
	if !ok || len(t.Items) < 5 || t.Items[0] != "storage" {
		return storageRef{}, fmt.Errorf("a persistent ID of kind %s does not refer to a storage", pickle.Kind(id))
	}
	g, hasClass := t.Items[1].(pickle.Global)
	key, hasKey := t.Items[2].(string)
	numel, hasNumel := t.Items[4].(int64)
	wellFormed := hasClass && hasKey && hasNumel

	dtype, supported := storageDType(g)
	if g.Name == "UntypedStorage" {
		dtype = U8
		supported = true
	}
	if wellFormed && !supported {
		return &pickle.Object{Class: g}, nil
	}
	if !wellFormed || numel < 0 {
		return storageRef{}, fmt.Errorf("storage type %s is not supported", pickle.Kind(t.Items[1]))
	}

	if len(t.Items) > 5 && t.Items[5] != nil {
		return storageRef{}, fmt.Errorf("storage views are not supported; save the file again with a newer PyTorch")
	}
	if _, err := tensorBytes([]int64{numel}, dtype); err != nil {
		return storageRef{}, err
	}
	return storageRef{key, dtype, numel}, nil
}
