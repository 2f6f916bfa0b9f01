package checkpoint

import (
	"bytes"
	"fmt"
	"strings"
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

// runsPrograms tells names that nobody needs to store weights: a file with one would run a program in Python. It is not run here, but
// the file is refused, so that whoever has it learns of it.
func runsPrograms(g global) bool {
	top, _, _ := strings.Cut(g.module, ".")
	switch top {
	case "os", "posix", "nt", "subprocess", "pty", "shutil", "socket", "sys", "ctypes", "runpy", "importlib", "webbrowser", "commands":
		return true
	case "builtins", "__builtin__":
		switch g.name {
		case "eval", "exec", "execfile", "compile", "open", "__import__", "input", "breakpoint":
			return true
		}
	}
	return false
}

// storageType returns the element type of torch.FloatStorage and its like; torch.cuda's are those of old files.
func storageType(g global) (DType, bool) {
	if g.module != "torch" && g.module != "torch.cuda" {
		return 0, false
	}
	switch g.name {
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
	g, _ := v.(global)
	if g.module != "torch" {
		return 0, false
	}
	d, ok := map[string]DType{"float64": F64, "float32": F32, "float16": F16, "bfloat16": BF16, "int64": I64, "int32": I32, "int16": I16, "int8": I8,
		"uint8": U8, "uint16": U16, "uint32": U32, "uint64": U64, "bool": Bool, "complex64": C64, "float8_e4m3fn": F8E4M3, "float8_e5m2": F8E5M2, "float8_e8m0fnu": F8E8M0}[g.name]
	return d, ok
}

// object reads the instructions that import names, call them and refer to storages.
func (u *unpickler) object(op byte) error {
	switch op {
	case 'c': // GLOBAL: two lines
		module, err := u.line()
		if err != nil {
			return err
		}
		name, err := u.line()
		if err != nil {
			return err
		}
		return u.pushGlobal(module, name)
	case 0x93: // STACK_GLOBAL
		names, err := u.popN(2)
		if err != nil {
			return err
		}
		module, ok1 := names[0].(string)
		name, ok2 := names[1].(string)
		if !ok1 || !ok2 {
			return fmt.Errorf("import of %s from %s", kind(names[1]), kind(names[0]))
		}
		return u.pushGlobal(module, name)
	case 'R', 0x81: // REDUCE, NEWOBJ: a callable and a tuple of arguments
		pair, err := u.popN(2)
		if err != nil {
			return err
		}
		if o, ok := pair[0].(*object); ok {
			pair[0] = o.class // what an unknown object returns is as unknown
		}
		g, ok1 := pair[0].(global)
		args, ok2 := pair[1].(*tuple)
		if !ok1 || !ok2 {
			return fmt.Errorf("call of %s with %s", kind(pair[0]), kind(pair[1]))
		}
		v, err := u.build(g, args.items)
		if err != nil {
			return fmt.Errorf("%s.%s: %w", g.module, g.name, err)
		}
		u.push(v)
	case 0x92: // NEWOBJ_EX: as NEWOBJ, with named arguments
		call, err := u.popN(3)
		if err != nil {
			return err
		}
		g, ok := call[0].(global)
		if !ok {
			return fmt.Errorf("call of %s", kind(call[0]))
		}
		u.push(&object{class: g})
	case 'b': // BUILD: attributes. Those of a state dictionary (its versions of modules) say nothing that is needed
		state, err := u.pop()
		if err != nil {
			return err
		}
		top, err := u.top()
		if err != nil {
			return err
		}
		switch top := top.(type) {
		case *object:
			top.state, _ = state.(*dict)
		case *dict, tensorRef:
		default:
			return fmt.Errorf("attributes of %s are not supported", kind(top))
		}
	case 'Q': // BINPERSID
		id, err := u.pop()
		if err != nil {
			return err
		}
		ref, err := storageOf(id)
		if err != nil {
			return err
		}
		if r, ok := ref.(storageRef); ok && u.types != nil {
			u.types[r.key] = r.dtype
		}
		u.push(ref)
	}
	return nil
}

func (u *unpickler) line() (string, error) {
	i := bytes.IndexByte(u.in[u.at:], '\n')
	if i < 0 || i > 1000 {
		return "", fmt.Errorf("unterminated import name")
	}
	s := string(u.in[u.at : u.at+i])
	u.at += i + 1
	return s, nil
}

func (u *unpickler) pushGlobal(module, name string) error {
	g := global{module, name}
	if runsPrograms(g) {
		return fmt.Errorf("unsafe pickle: it imports %.100q from Python module %.100q, which could execute code; do not load it in Python, and get the weights "+
			"from a source that you trust", name, module)
	}
	u.push(g)
	return nil
}

// build is what "calling" an imported name amounts to.
func (u *unpickler) build(g global, args []any) (any, error) {
	switch g.module + "." + g.name {
	case "collections.OrderedDict":
		return u.orderedDict(args)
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
			f, _ := args[0].(global)
			if items, ok := args[2].(*tuple); ok && f.module == "torch._utils" && strings.HasPrefix(f.name, "_rebuild_tensor") {
				return u.build(f, items.items)
			}
		}
	case "torch.Size":
		if len(args) == 1 {
			if t, ok := args[0].(*tuple); ok {
				return t, nil
			}
		}
	case "torch.device":
		if len(args) > 0 {
			if s, ok := args[0].(string); ok {
				return s, nil
			}
		}
	case "_codecs.encode": // bytes, as protocol 2 has them
		if s, ok := args0(args).(string); ok && u.pairs >= len(s) {
			u.pairs -= len(s)
			return latin1(s), nil
		}
	case "numpy.core.multiarray.scalar", "numpy._core.multiarray.scalar":
		if x, ok := numpyScalar(args); ok {
			return x, nil
		}
	}
	return &object{class: g, args: args}, nil
}

func args0(args []any) any {
	if len(args) == 0 {
		return nil
	}
	return args[0]
}

func latin1(s string) []byte {
	out := make([]byte, 0, len(s))
	for _, r := range s {
		out = append(out, byte(r))
	}
	return out
}

// numpyScalar reads a number's type and its bytes.
func numpyScalar(args []any) (any, bool) {
	if len(args) != 2 {
		return nil, false
	}
	d, _ := args[0].(*object)
	b, _ := args[1].([]byte)
	if d == nil {
		return nil, false
	}
	types := map[any]DType{"f8": F64, "f4": F32, "f2": F16, "i8": I64, "i4": I32, "i2": I16, "i1": I8, "u1": U8, "b1": Bool}
	t := Tensor{DType: types[args0(d.args)], Data: b}
	if t.DType == 0 || len(b) != t.DType.Size() {
		return nil, false
	}
	return t.at(0), true
}

// orderedDict takes nothing, or one list of pairs as Python 2 wrote it.
func (u *unpickler) orderedDict(args []any) (any, error) {
	d := &dict{}
	if len(args) == 0 {
		return d, nil
	}
	pairs, ok := args[0].(*list)
	if !ok || len(args) > 1 {
		return nil, fmt.Errorf("called with %d arguments, the first of kind %s", len(args), kind(args[0]))
	}
	if u.pairs -= len(pairs.items); u.pairs < 0 {
		return nil, fmt.Errorf("called with more items than the pickle holds")
	}
	for _, pair := range pairs.items {
		var items []any
		switch p := pair.(type) {
		case *list:
			items = p.items
		case *tuple:
			items = p.items
		}
		if len(items) != 2 {
			return nil, fmt.Errorf("an item is not a pair")
		}
		if err := d.set(items[0], items[1]); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// buildTensor takes storage, offset, size, stride and, in version 2, requires_grad and hooks, which are ignored.
// Version 3 adds the element type, for a storage of bytes. A tensor of a type that is not read here stays an unknown object.
func buildTensor(g global, args []any) (any, error) {
	if len(args) < 4 {
		return nil, fmt.Errorf("called with %d arguments", len(args))
	}
	if _, unknown := args[0].(*object); unknown {
		return &object{class: g}, nil
	}
	storage, ok1 := args[0].(storageRef)
	offset, ok2 := args[1].(int64)
	shape, ok3 := integersOf(args[2])
	stride, ok4 := integersOf(args[3])
	if !ok1 || !ok2 || !ok3 || !ok4 {
		return nil, fmt.Errorf("called with %s, %s, %s, %s", kind(args[0]), kind(args[1]), kind(args[2]), kind(args[3]))
	}
	if g.name == "_rebuild_tensor_v3" && len(args) > 6 {
		d, ok := elementType(args[6])
		if !ok {
			return &object{class: g}, nil
		}
		storage.numel = storage.numel * int64(storage.dtype.Size()) / int64(d.Size())
		storage.dtype = d
	}
	t := tensorRef{storage, offset, shape, stride}
	return t, t.check()
}

func integersOf(v any) ([]int64, bool) {
	t, ok := v.(*tuple)
	if !ok || len(t.items) > maxDims {
		return nil, false
	}
	out := make([]int64, len(t.items))
	for i, item := range t.items {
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
	t, ok := id.(*tuple)
	if !ok || len(t.items) < 5 || t.items[0] != "storage" {
		return storageRef{}, fmt.Errorf("a persistent ID of kind %s does not refer to a storage", kind(id))
	}
	g, ok1 := t.items[1].(global)
	key, ok2 := t.items[2].(string)
	numel, ok3 := t.items[4].(int64)
	dtype, ok4 := storageType(g)
	if g.name == "UntypedStorage" {
		dtype, ok4 = U8, true
	}
	if ok1 && ok2 && ok3 && !ok4 {
		return &object{class: g}, nil
	}
	if !ok1 || !ok2 || !ok3 || !ok4 || numel < 0 {
		return storageRef{}, fmt.Errorf("storage type %s is not supported", kind(t.items[1]))
	}
	if len(t.items) > 5 && t.items[5] != nil {
		return storageRef{}, fmt.Errorf("storage views are not supported; save the file again with a newer PyTorch")
	}
	if _, err := dataBytes([]int64{numel}, dtype); err != nil {
		return storageRef{}, err
	}
	return storageRef{key, dtype, numel}, nil
}
