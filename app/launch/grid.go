package launch

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"

	"mp/data/pack"
	"mp/internal/perm"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker"
	"mp/worker/train"
)

// This file has what package grid needs to plan many jobs at once.

// ReadExplicit returns the values that the request's job files and flags set, and zero elsewhere.
func (r Request) ReadExplicit() (job.Spec, error) {
	sources, err := newResolver(Host{}, r)
	if err != nil {
		return job.Spec{}, err
	}
	return sources.readExplicit()
}

// Clone returns flags that can be changed without affecting f.
func (f Flags) Clone() Flags {
	set := map[string]bool{}
	maps.Copy(set, f.Set)
	f.Set = set
	return f
}

// Copy sets the named option to its value in from.
func (f *Flags) Copy(from job.Spec, name string) {
	o, _ := job.FindOption(name)
	_ = o.Set(&f.Values, o.Value(from)) // An option accepts what it prints.
	f.Set[name] = true
}

// WithSharedTraces returns a host that traces a training method, which takes seconds, only once for the same
// hyperparameters and sizes.
func (h Host) WithSharedTraces() Host {
	runPython := h.RunPython
	traces := map[string][]byte{}
	h.RunPython = func(ctx context.Context, packages []string, module string, args ...string) error {
		var request map[string]any
		if module != "methodexport" || json.Unmarshal([]byte(args[0]), &request) != nil {
			return runPython(ctx, packages, module, args...)
		}

		output, _ := request["output"].(string)
		delete(request, "output")
		key := fmt.Sprintf("%#v", request)
		if trace := traces[key]; trace != nil {
			return os.WriteFile(output, trace, perm.PrivateFile)
		}
		err := runPython(ctx, packages, module, args...)
		if err == nil {
			traces[key], err = os.ReadFile(output)
		}
		return err
	}
	return h
}

// WithSharedDatasets returns a host that lists and examines a dataset once for the same options, so it does not notice
// images that are added later. It is not safe for concurrent use.
func (h Host) WithSharedDatasets() Host {
	findPacks := h.FindPacks
	found := map[string]pack.Packs{}
	h.FindPacks = func(ctx context.Context, dir string, o PackOptions) (pack.Packs, error) {
		key := fmt.Sprintf("%q %#v", dir, o)
		if packs, isFound := found[key]; isFound {
			return packs, nil
		}
		packs, err := findPacks(ctx, dir, o)
		if err == nil && packs.Root != nil {
			packs.Root.RememberInMemory()
			found[key] = packs
		}
		return packs, err
	}
	return h
}

// HashInputs returns the hashes of the plan's packs and of its initial checkpoint.
func (p Plan) HashInputs() []string {
	return append(DatasetHashes(p.DataID), hashInitialCheckpoint(p.Spec)...)
}

// CheckModel builds the model of a cluster plan, which Prepare leaves to the workers. Without the dataset it does nothing.
func (p Plan) CheckModel(ctx context.Context, host Host) error {
	b := builder{Plan: p, host: host}
	if !b.hasDataset() {
		return nil
	}
	return b.checkModelLoads(ctx)
}

// WriteStandIn writes a checkpoint to dir that resembles the plan's after an epoch, but has untrained weights.
// It returns its path.
func (p Plan) WriteStandIn(ctx context.Context, dir string, epoch int) (string, error) {
	device, err := openCPU()
	if err != nil {
		return "", err
	}
	defer device.Close()
	env := train.Env{Device: device, Log: func(string, string, bool) {}, OnProgress: func() {}}
	replica, err := train.New(ctx, train.Config{Spec: p.Spec, Data: p.Data, Env: env})
	if err != nil {
		return "", err
	}
	defer replica.Close()

	snapshot, err := replica.Snapshot()
	if err != nil {
		return "", err
	}
	state := snapshot.State
	state.Meta.Epoch = epoch
	state.Meta.Step = epoch * replica.Job.StepsPerEpoch()
	return checkpoint.Write(dir, "earlier-stage", state)
}

// FormatCheckpointName returns the name of the checkpoint that a new run saves after an epoch.
func (p Plan) FormatCheckpointName(epoch int) (string, error) {
	sampler, err := newSampler(p.Spec, p.trainImages())
	if err != nil {
		return "", err
	}
	return worker.FormatCheckpointName(p.Spec, epoch*sampler.Steps()), nil
}

// CountCheckpointsAfter returns the most checkpoints that the job saves after an epoch's, unless a timer or an
// interruption adds some.
func (p Plan) CountCheckpointsAfter(epoch int) (int, error) {
	sampler, err := newSampler(p.Spec, p.trainImages())
	if err != nil {
		return 0, err
	}
	perEpoch := 1
	if every := p.Spec.CheckpointEvery; every > 0 {
		perEpoch += sampler.Steps() / every
	}
	return perEpoch * (p.Spec.Epochs - epoch), nil
}

// ListEqualGPUs returns the GPUs of the most common type among those that gpus, a value of --gpus, selects. It warns of the others.
func ListEqualGPUs(host Host, gpus string) (equal []string, err error) {
	m := host.Machine()
	offered := firstGPUs(len(m.GPUs))
	if gpus != "" {
		if offered, err = (deviceRequest{Machine: m, gpus: gpus}).parseGPUs(); err != nil {
			return nil, err
		}
	}

	byType := map[string][]string{}
	for _, index := range offered {
		kind := m.findGPU(index).Type
		byType[kind] = append(byType[kind], index)
		if len(byType[kind]) > len(equal) {
			equal = byType[kind]
		}
	}

	if others := slices.DeleteFunc(offered, func(index string) bool { return slices.Contains(equal, index) }); len(others) > 0 {
		host.warn(fmt.Sprintf("training on %s without %s, because GPU models round differently", m.describeGPUs(equal), m.describeGPUs(others)))
	}
	return equal, nil
}
