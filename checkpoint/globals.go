package checkpoint

import (
	"fmt"
	"strings"

	"mp/internal/pickle"
)

// storageRef is the persistent id of a storage: where the bytes of one or more tensors lie in the file.
type storageRef struct {
	key   string
	dtype DType
	numel int64
}

// tensorRef is a view of a storage, not read yet. Offset and strides are in elements.
type tensorRef struct {
	storage storageRef
	offset  int64
	shape   []int64
	stride  []int64
}

func (storageRef) Kind() string { return "storage" }
func (tensorRef) Kind() string  { return "tensor" }

// maxPickle bounds a checkpoint's pickle in bytes. A model with a thousand tensors and its optimizer needs a hundredth of it.
const maxPickle = 8 << 20

// unpickle reads the pickle at the start of in and returns its value and the bytes it took. Errors match ErrFormat.
func unpickle(in []byte) (value any, size int, err error) {
	return unpickleNoting(in, map[string]DType{})
}

// unpickleNoting also notes the element type of every storage: the data of the old format does not repeat it.
func unpickleNoting(in []byte, types map[string]DType) (value any, size int, err error) {
	if len(in) > maxPickle {
		return nil, 0, malformed("a pickle of %d bytes exceeds %d", len(in), maxPickle)
	}
	value, size, err = pickle.Load(in, pickle.Hooks{Call: build, Persistent: func(id any) (any, error) {
		ref, err := storageOf(id)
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

// storageType returns the element type of torch.FloatStorage and its like; torch.cuda's are those of old files.
func storageType(g pickle.Global) (DType, bool) {
	if g.Module != "torch" && g.Module != "torch.cuda" {
		return 0, false
	}
	switch g.Name {
	case "DoubleStorage":
		return F64, true
	case "FloatStorage":
		return F32, true
	case "HalfStorage":
		return F16, true
	case "BFloat16Storage":
		return BF16, true
	case "LongStorage":
		return I64, true
	case "IntStorage":
		return I32, true
	case "ByteStorage":
		return U8, true
	case "BoolStorage":
		return Bool, true
	case "CharStorage":
		return I8, true
	case "ShortStorage":
		return I16, true
	case "ComplexFloatStorage":
		return C64, true
	}
	return 0, false
}

// elementType returns the type that torch.float32 and its like name.
func elementType(v any) (DType, bool) {
	g, _ := v.(pickle.Global)
	if g.Module != "torch" {
		return 0, false
	}
	d, ok := map[string]DType{"float64": F64, "float32": F32, "float16": F16, "bfloat16": BF16, "int64": I64, "int32": I32, "int16": I16, "int8": I8,
		"uint8": U8, "uint16": U16, "uint32": U32, "uint64": U64, "bool": Bool, "complex64": C64, "float8_e4m3fn": F8E4M3, "float8_e5m2": F8E5M2, "float8_e8m0fnu": F8E8M0}[g.Name]
	return d, ok
}

// build is what "calling" an imported name amounts to.
func build(g pickle.Global, args []any) (any, error) {
	switch g.Module + "." + g.Name {
	case "torch._utils._rebuild_tensor_v2", "torch._utils._rebuild_tensor", "torch._utils._rebuild_tensor_v3":
		return buildTensor(g, args)
	case "torch._utils._rebuild_parameter", "torch._utils._rebuild_parameter_with_state":
		if len(args) > 0 {
			if t, ok := args[0].(tensorRef); ok {
				return t, nil
			}
		}
	case "torch._tensor._rebuild_from_type_v2": // a subclass: function, type, arguments, attributes
		if len(args) > 2 {
			f, _ := args[0].(pickle.Global)
			if items, ok := args[2].(*pickle.Tuple); ok && f.Module == "torch._utils" && strings.HasPrefix(f.Name, "_rebuild_tensor") {
				return build(f, items.Items)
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
		if x, ok := numpyScalar(args); ok {
			return x, nil
		}
	}
	return &pickle.Object{Class: g, Args: args}, nil
}

func args0(args []any) any {
	if len(args) == 0 {
		return nil
	}
	return args[0]
}

// numpyScalar reads a number's type and its bytes.
func numpyScalar(args []any) (any, bool) {
	if len(args) != 2 {
		return nil, false
	}
	d, _ := args[0].(*pickle.Object)
	b, _ := args[1].([]byte)
	if d == nil {
		return nil, false
	}
	types := map[any]DType{"f8": F64, "f4": F32, "f2": F16, "i8": I64, "i4": I32, "i2": I16, "i1": I8, "u1": U8, "b1": Bool}
	t := Tensor{DType: types[args0(d.Args)], Data: b}
	if t.DType == 0 || len(b) != t.DType.Size() {
		return nil, false
	}
	return t.at(0), true
}

// buildTensor takes storage, offset, size, stride and, in version 2, requires_grad and hooks, which are ignored.
// Version 3 adds the element type, for a storage of bytes. A tensor of a type that is not read here stays an unknown object.
func buildTensor(g pickle.Global, args []any) (any, error) {
	if len(args) < 4 {
		return nil, fmt.Errorf("called with %d arguments", len(args))
	}
	if _, unknown := args[0].(*pickle.Object); unknown {
		return &pickle.Object{Class: g}, nil
	}
	storage, ok1 := args[0].(storageRef)
	offset, ok2 := args[1].(int64)
	shape, ok3 := integersOf(args[2])
	stride, ok4 := integersOf(args[3])
	if !ok1 || !ok2 || !ok3 || !ok4 {
		return nil, fmt.Errorf("called with %s, %s, %s, %s", pickle.Kind(args[0]), pickle.Kind(args[1]), pickle.Kind(args[2]), pickle.Kind(args[3]))
	}
	if g.Name == "_rebuild_tensor_v3" && len(args) > 6 {
		d, ok := elementType(args[6])
		if !ok {
			return &pickle.Object{Class: g}, nil
		}
		storage.numel = storage.numel * int64(storage.dtype.Size()) / int64(d.Size())
		storage.dtype = d
	}
	t := tensorRef{storage, offset, shape, stride}
	return t, t.check()
}

func integersOf(v any) ([]int64, bool) {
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

// check proves that the view lies within its storage. An expanded one has more elements than it: tensorReader bounds these.
func (t tensorRef) check() error {
	size, err := dataBytes(t.shape, t.storage.dtype)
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
		if t.stride[i] < 0 || s > 1 && t.stride[i] > (t.storage.numel-last)/(s-1) {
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

// storageOf reads ('storage', type, key, location, elements[, view]); the location (cpu, cuda:0) does not matter.
func storageOf(id any) (any, error) {
	t, ok := id.(*pickle.Tuple)
	if !ok || len(t.Items) < 5 || t.Items[0] != "storage" {
		return storageRef{}, fmt.Errorf("a persistent ID of kind %s does not refer to a storage", pickle.Kind(id))
	}
	g, ok1 := t.Items[1].(pickle.Global)
	key, ok2 := t.Items[2].(string)
	numel, ok3 := t.Items[4].(int64)
	dtype, ok4 := storageType(g)
	if g.Name == "UntypedStorage" {
		dtype, ok4 = U8, true
	}
	if ok1 && ok2 && ok3 && !ok4 {
		return &pickle.Object{Class: g}, nil
	}
	if !ok1 || !ok2 || !ok3 || !ok4 || numel < 0 {
		return storageRef{}, fmt.Errorf("storage type %s is not supported", pickle.Kind(t.Items[1]))
	}
	if len(t.Items) > 5 && t.Items[5] != nil {
		return storageRef{}, fmt.Errorf("storage views are not supported; save the file again with a newer PyTorch")
	}
	if _, err := dataBytes([]int64{numel}, dtype); err != nil {
		return storageRef{}, err
	}
	return storageRef{key, dtype, numel}, nil
}
