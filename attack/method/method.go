// Package method runs the training methods, attacks and attack losses that users have written as Python functions of
// a shard. mp_trainer traces one into a list of tensor operations, which package model executes, and of calls of
// this package's operations: networks, gradients, random numbers and state. docs/own-functions.md is the guide.
//
// It knows nothing of jobs, datasets and workers. Start reading at Read, then at Runner.Run.
//
// Tensor shapes use N for samples, K for classes, C for channels and S for the image size.
package method

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mp/internal/badinput"
	"mp/model"
)

// ErrInvalid is wrapped by the errors about a method that cannot be read, or does not suit the job.
var ErrInvalid = badinput.New("invalid training method")

// Limits of a method. docs/own-functions.md lists them.
const (
	MaxFileBytes = 4 << 20

	formatVersion    = 2
	maxValues        = 20_000
	maxViews         = 8
	maxNames         = 32      // of scalars, of tables and of rows
	maxRowElements   = 1 << 20 // of one class or sample
	maxTableElements = 1 << 22 // of all tables
	maxRowBytes      = 8 << 30 // of all samples' rows
)

// The operations of this package. mp_trainer's Shard documents them.
const (
	opImages      = "mp.images"
	opLabels      = "mp.labels"
	opTargets     = "mp.targets"
	opProgress    = "mp.progress"
	opStep        = "mp.step"
	opEpoch       = "mp.epoch"
	opNet         = "mp.net"
	opTeacher     = "mp.teacher"
	opEMA         = "mp.ema"
	opLeaf        = "mp.leaf"
	opGrad        = "mp.grad"
	opAscend      = "mp.ascend"
	opUniform     = "mp.uniform"
	opNormal      = "mp.normal"
	opTable       = "mp.table"
	opMeanByClass = "mp.mean_by_class"
	opRows        = "mp.rows"
	opStore       = "mp.store"
	opLog         = "mp.log"
	opResult      = "mp.result"

	// Since format version 2.
	opFeatures    = "mp.features"
	opAdversarial = "mp.adversarial"
	opEps         = "mp.eps"
	opTargetClass = "mp.target_class"
	opOutput      = "mp.output"
)

// signatures returns the operations' argument types, in the codes of package model.
func signatures() map[string]string {
	return map[string]string{
		opImages: "i", // the view
		opLabels: "", opTargets: "", opProgress: "", opStep: "", opEpoch: "",
		opNet:     "T x T?", // images, mode, result of opAscend
		opTeacher: "T", opEMA: "T", opLeaf: "T",
		opGrad:    "T T b",                // loss, leaf, differentiable
		opAscend:  "T T b",                // loss, size, per layer
		opUniform: "T i", opNormal: "T i", // a tensor of the result's shape, the stream
		opTable: "T x I", opRows: "T x I", // initial value, name, shape of a row
		opMeanByClass: "T x", opStore: "T x", opLog: "T x", // values, name
		opResult:      "T T L", // losses, logits of the training accuracy, nodes that matter for their effects only
		opFeatures:    "T",     // a call of a network
		opAdversarial: "", opEps: "", opTargetClass: "",
		opOutput: "T", // the losses of a Loss, or the images of an Attack
	}
}

// The modes of opNet.
const (
	modeTrain = "train"
	modeBatch = "batch"
	modeEval  = "eval"
)

// Method is a validated method file. It is immutable.
type Method struct {
	Kind
	Name             string
	Hyperparameters  map[string]string
	Warnings         []string // of the export
	Text             string   // the file without Code and its warnings, which name local paths
	Code             string   // hash of the Python code, whatever the hyperparameters; empty in an exported file
	OperationsSHA256 string   // identifies the computation, whatever the function's name and Sizes

	Sizes // for which it was traced

	Views int // of each image, at least 1

	program *model.Program
	uses    []gradientUse // by node
	streams []uint64      // of random numbers, one per node that draws any
	keyRows map[int]int   // node -> index in streams

	hasFeatures         map[int]bool // the network calls whose features are read
	hasThirdDerivatives bool

	scalars, tables, rows []field
}

// field is a named scalar, per-class table or per-sample state.
type field struct {
	name  string
	shape []int64 // of a row
	width int     // elements of a row
}

func findField(fields []field, name string) int {
	return slices.IndexFunc(fields, func(f field) bool { return f.name == name })
}

// file is the JSON of a method.
type file struct {
	Version         int               `json:"version"`
	Name            string            `json:"name"`
	Hyperparameters map[string]string `json:"hyperparameters"`
	Kind            Kind              `json:"kind,omitempty"`
	Sizes
	Constants []model.Constant `json:"constants"`
	Values    [][]any          `json:"values"`
	Warnings  []string         `json:"warnings,omitempty"`
	Code      string           `json:"code_sha256,omitempty"`
}

// Read parses and validates the file of a training method. Its errors wrap ErrInvalid.
func Read(text string) (*Method, error) { return Training.Read(text) }

// Read parses and validates the file of a function of this kind.
func (k Kind) Read(text string) (*Method, error) {
	m, err := read(text, k)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", k.errInvalid(), err)
	}
	return m, nil
}

func read(text string, kind Kind) (*Method, error) {
	if len(text) > MaxFileBytes {
		return nil, fmt.Errorf("%d bytes exceed the limit of %d", len(text), MaxFileBytes)
	}
	var header struct{ Version int }
	if err := json.Unmarshal([]byte(text), &header); err != nil || header.Version < 1 {
		return nil, errors.New("not a method file: write one with mp_trainer.export_method")
	}
	if header.Version > formatVersion {
		return nil, fmt.Errorf("unsupported format version %d, this mp reads up to %d: upgrade mp", header.Version, formatVersion)
	}

	var f file
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	d.DisallowUnknownFields()
	if err := d.Decode(&f); err != nil {
		return nil, err
	}
	if f.Kind != kind {
		return nil, fmt.Errorf("the file has %s, not %s", f.Kind.describe(), kind.describe())
	}
	if len(f.Values) > maxValues {
		return nil, fmt.Errorf("%d operations exceed the limit of %d: loops are unrolled, so use fewer iterations", len(f.Values), maxValues)
	}

	m := &Method{
		Name: f.Name, Hyperparameters: f.Hyperparameters, Warnings: f.Warnings, Code: f.Code,
		Kind: f.Kind, Sizes: f.Sizes, Views: 1, keyRows: map[int]int{}, hasFeatures: map[int]bool{},
	}
	f.Warnings = nil
	f.Code = ""
	canonical, err := json.Marshal(f)
	if err != nil {
		return nil, err
	}
	operations, _ := json.Marshal([]any{f.Constants, f.Values}) // they are part of f
	m.Text = string(canonical)
	m.OperationsSHA256 = Digest(string(operations))

	if m.program, err = model.ReadProgram(f.Constants, f.Values, signatures()); err != nil {
		return nil, err
	}
	written := map[[2]string]bool{}
	for i, n := range m.program.Nodes {
		if err := m.addNode(i, written); err != nil {
			return nil, fmt.Errorf("value %d: %s: %w", i, n.Op, err)
		}
	}
	for op, fields := range map[string][]field{opMeanByClass: m.tables, opStore: m.rows} {
		for _, f := range fields {
			if !written[[2]string{op, f.name}] {
				return nil, fmt.Errorf("%q is read but never written", f.name)
			}
		}
	}

	m.uses = gradientUses(m.program.Nodes, kind)
	m.hasThirdDerivatives = hasThirdDerivatives(m.program.Nodes, m.uses)
	if kind == Training && !m.isDifferentiated(opNet, forUpdate) {
		return nil, errors.New("its loss does not depend on the network")
	}
	if kind == Loss && !m.isDifferentiated(opAdversarial, forInputs) {
		return nil, errors.New("its loss does not depend on the adversarial images")
	}
	return m, nil
}

// Digest returns the SHA-256 that identifies a method's Text.
func Digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// dropoutStreams is the first stream of the network's dropout masks. Those of a method's own draws are below it.
const dropoutStreams = 1 << 32

// addNode checks what the signature of node i does not, and records its views, streams and fields. written collects
// the operations that write a name.
func (m *Method) addNode(i int, written map[[2]string]bool) error {
	nodes := m.program.Nodes
	n := nodes[i]
	if isLast := i == len(nodes)-1; isLast != (n.Op == m.lastOp()) {
		return fmt.Errorf("the last value, and no other, must be %s", m.lastOp())
	}

	usesTrainingMode := n.Op == opNet && n.Args[1] != modeEval
	readsExtraView := n.Op == opImages && n.Args[0] != int64(0)
	needsTraining := usesTrainingMode || readsExtraView
	suitsKind := m.Kind == Training || !needsTraining
	if !m.allows(n.Op) || !suitsKind {
		return fmt.Errorf("not available in %s", m.describe())
	}
	for k, input := range n.Inputs {
		wantsPerturbation := n.Op == opNet && k == 1
		if wantsPerturbation != (nodes[input].Op == opAscend) {
			return fmt.Errorf("only the last argument of %s takes the result of %s", opNet, opAscend)
		}
	}

	switch n.Op {
	case opImages:
		view, ok := n.Args[0].(int64)
		if !ok || view < 0 || view >= maxViews {
			return fmt.Errorf("view %v: the limit is %d views", n.Args[0], maxViews)
		}
		m.Views = max(m.Views, int(view)+1)
	case opNet:
		switch n.Args[1] {
		case modeTrain, modeBatch:
			m.addStream(i, dropoutStreams+uint64(len(m.streams)))
		case modeEval:
		default:
			return fmt.Errorf("unknown mode %q", n.Args[1])
		}
	case opFeatures:
		if !slices.Contains([]string{opNet, opTeacher, opEMA}, m.inputOp(i)) || m.hasFeatures[n.Inputs[0]] {
			return errors.New("its argument must be a network call whose features no other value reads")
		}
		m.hasFeatures[n.Inputs[0]] = true
	case opGrad:
		if op := nodes[n.Inputs[1]].Op; op != opLeaf && op != opAdversarial {
			return fmt.Errorf("its second argument is not a result of %s", opLeaf)
		}
	case opUniform, opNormal:
		stream, ok := n.Args[1].(int64)
		if !ok || stream < 0 || stream >= dropoutStreams {
			return fmt.Errorf("invalid stream %v", n.Args[1])
		}
		m.addStream(i, uint64(stream))
	case opTable:
		return declareField(&m.tables, n.Args[1].(string), n.Args[2].([]any))
	case opRows:
		return declareField(&m.rows, n.Args[1].(string), n.Args[2].([]any))
	case opLog, opMeanByClass, opStore:
		name := n.Args[1].(string)
		if written[[2]string{n.Op, name}] {
			return fmt.Errorf("%q is written twice", name)
		}
		written[[2]string{n.Op, name}] = true
		if n.Op == opLog {
			return declareField(&m.scalars, name, nil)
		}
		if findField(map[string][]field{opMeanByClass: m.tables, opStore: m.rows}[n.Op], name) < 0 {
			return fmt.Errorf("%q is written before it is read", name)
		}
	}
	return nil
}

func (m *Method) addStream(node int, stream uint64) {
	m.keyRows[node] = len(m.streams)
	m.streams = append(m.streams, stream)
}

var validName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_]{0,31}$`)

// declareField adds a field to fields, unless they have it with the same shape.
func declareField(fields *[]field, name string, shape []any) error {
	f := field{name: name, width: 1}
	for _, a := range shape {
		size, ok := a.(int64)
		isValidSize := ok && size >= 1 && size <= maxRowElements
		if !isValidSize || f.width*int(size) > maxRowElements || len(shape) > 8 {
			return fmt.Errorf("%q has rows of shape %v: the limits are 8 dimensions and %d elements", name, shape, maxRowElements)
		}
		f.shape = append(f.shape, size)
		f.width *= int(size)
	}

	switch i := findField(*fields, name); {
	case !validName.MatchString(name):
		return fmt.Errorf("invalid name %q", name)
	case i >= 0 && !slices.Equal((*fields)[i].shape, f.shape):
		return fmt.Errorf("%q has rows of shapes %v and %v", name, (*fields)[i].shape, f.shape)
	case i < 0 && len(*fields) == maxNames:
		return fmt.Errorf("more than %d names", maxNames)
	case i < 0:
		*fields = append(*fields, f)
	}
	return nil
}

// RowWidth returns the number of float32 values that the method stores per sample. m may be nil.
func (m *Method) RowWidth() (width int) {
	if m != nil {
		for _, f := range m.rows {
			width += f.width
		}
	}
	return width
}

// CheckStateSize fails if the method's tables or rows would exceed their limits on a dataset.
func (m *Method) CheckStateSize(classes, samples int) error {
	elements := 0
	for _, f := range m.tables {
		elements += classes * f.width
	}
	if elements > maxTableElements {
		return fmt.Errorf("%w: the tables of %s have %d elements for %d classes, and the limit is %d", ErrInvalid, m.Name, elements, classes, maxTableElements)
	}
	if bytes := 4 * m.RowWidth() * samples; bytes > maxRowBytes {
		return fmt.Errorf("%w: the rows of %s take %d MiB for %d images, and the limit is %d MiB", ErrInvalid, m.Name, bytes>>20, samples, maxRowBytes>>20)
	}
	return nil
}
