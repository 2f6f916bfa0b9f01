package remote

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"mp/attack/measure"
	"mp/data/input"
	"mp/model"
	"mp/model/network"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// The files of an attack job are one setup, the parts and their results. They are encoded with gob,
// since the client and the workers run the same version of mp.
type (
	// setup is what all parts of a job share.
	setup struct {
		Precision    string
		Threads      int
		Networks     []weights
		Teacher      *weights // may be nil
		SkipGPUCheck bool
	}
	// weights is a network: its architecture's name or its graph as text, and its tensors by name.
	weights struct {
		Arch, Graph string
		Arrays      map[string]model.Array
	}
	// result is a worker's answer for one part.
	result struct {
		Found   measure.Result
		Invalid string // why no worker can compute the part; empty on success
	}
)

func weightsOf(n network.Network) weights {
	w := weights{Arch: n.Arch, Arrays: n.Arrays}
	if n.Graph != nil {
		w.Graph = n.Graph.Text
	}
	return w
}

// jobFiles accesses the files of one attack job on the leader.
type jobFiles struct {
	client *client.Client
	job    string
}

// put encodes value and uploads it as f.
func (j jobFiles) put(ctx context.Context, f mppb.AttackFile, value any) error {
	var content bytes.Buffer
	if err := gob.NewEncoder(&content).Encode(value); err != nil {
		return fmt.Errorf("encode %s: %w", f.Path(), err)
	}
	checksum := fmt.Sprintf("%x", sha256.Sum256(content.Bytes()))
	state := &mppb.FileState{Job: j.job, Path: f.Path(), Size: uint64(content.Len()), Sha256: checksum}
	_, err := j.client.UploadWithChecksum(ctx, state, bytes.NewReader(content.Bytes()))
	return err
}

// get downloads f and decodes it into value.
func (j jobFiles) get(ctx context.Context, f mppb.AttackFile, value any) error {
	var content bytes.Buffer
	err := j.client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return client.Fetch(ctx, mppb.NewClusterClient(conn), &mppb.FileName{Job: j.job, Path: f.Path()}, client.Receiver{
			Start: func(*mppb.FileState) error { content.Reset(); return nil },
			Write: func(data []byte) error { content.Write(data); return nil },
		})
	})
	if err != nil {
		return err
	}
	return gob.NewDecoder(&content).Decode(value)
}

// checkPart validates a part for the given number of networks.
func checkPart(p measure.Part, networks int) error {
	if len(p.Config.Inputs) != networks {
		return fmt.Errorf("%d input specifications for %d networks", len(p.Config.Inputs), networks)
	}
	for _, in := range p.Config.Inputs {
		if err := in.Validate(); err != nil {
			return err
		}
	}
	if size := p.Config.OriginalSize; size < 0 || size > input.MaxSize {
		return fmt.Errorf("original images of %d px", size)
	}
	n := len(p.IDs)
	size := p.Config.Images().Size
	if n == 0 || len(p.Labels) != n || len(p.Pixels) != 3*n*size*size {
		return fmt.Errorf("a batch of %d images of %d px has %d labels and %d bytes", n, size, len(p.Labels), len(p.Pixels))
	}
	lacksTarget := func(id int32) bool { return id < 0 || int(id) >= len(p.Config.Targets) }
	if p.Config.Targets != nil && slices.ContainsFunc(p.IDs, lacksTarget) {
		return errors.New("an image has no target")
	}
	if p.Exact != nil && len(p.Exact) != len(p.Pixels) {
		return fmt.Errorf("a batch of %d bytes has %d exact values", len(p.Pixels), len(p.Exact))
	}
	return nil
}

// checkResult validates the shapes of a result against its part.
func checkResult(f measure.Result, p measure.Part) error {
	if len(p.Config.Inputs) == 0 {
		return errors.New("the part was not sent")
	}
	return f.CheckShapes(len(p.IDs), p.Config.Images())
}
