package measure

import (
	"encoding/json"
	"errors"
	"fmt"

	"mp/attack"
	"mp/internal/fastpath"
	"mp/ops"
)

// Graphs keeps the CUDA graphs of one Networks from batch to batch. Only the device's thread may use it.
type Graphs struct {
	OnProgress func() // see attack.Workspace

	workspaces map[string]*attack.Workspace // by attack and batch size
	largest    int                          // batch size so far
}

// workspace returns the workspace for a staged attack on a batch. It returns nil if graphs are not used.
func (g *Graphs) workspace(device *ops.Device, o Config, images int) *attack.Workspace {
	if g == nil {
		return nil
	}
	if !device.GraphsEnabled() {
		g.Free()
		return nil
	}
	if g.largest = max(g.largest, images); images < g.largest { // the last batch, which would not repay its capture
		return nil
	}
	settings, err := json.Marshal(o)
	if err != nil { // a non-finite option, which the attack rejects
		return nil
	}
	key := fmt.Sprint(images, string(settings))
	if g.workspaces == nil {
		g.workspaces = map[string]*attack.Workspace{}
	}
	if g.workspaces[key] == nil {
		g.workspaces[key] = &attack.Workspace{Capture: true, OnProgress: g.OnProgress}
	}
	return g.workspaces[key]
}

// Free releases all graphs and their tensors. g may be nil, and remains usable.
func (g *Graphs) Free() {
	if g == nil {
		return
	}
	for _, w := range g.workspaces {
		w.Free()
	}
	clear(g.workspaces)
}

// RoundingWarnings describes the fallbacks that have changed the results of a device, given its journal.
func RoundingWarnings(journal *fastpath.Journal) (warnings []string) {
	for _, p := range []fastpath.Path{fastpath.Kernels, fastpath.Workspace} {
		if reason := journal.Reason(p); reason != "" {
			warnings = append(warnings, reason)
		}
	}
	return warnings
}

// RetryIfOutOfMemory calls f, which runs Networks.Attack on a device, and once more if memory ran out. By then the
// graphs have been freed and disabled.
func RetryIfOutOfMemory(f func() error) error {
	if err := f(); !errors.Is(err, ops.ErrOutOfMemory) {
		return err
	}
	return f()
}
