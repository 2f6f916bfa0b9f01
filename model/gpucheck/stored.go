package gpucheck

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/ops"
)

// gpuIdentity is everything about a GPU that its results depend on.
type gpuIdentity struct {
	uuid      string // one card of a model may be defective
	name      string // such as Tesla T4
	libraries string // the driver, libtorch, cuDNN, cuBLAS and whether mp's kernels are used
}

func identifyGPU(s *ops.Scope) (gpuIdentity, error) {
	driver, err := ops.QueryDriver()
	if err != nil {
		return gpuIdentity{}, fmt.Errorf("GPU check: %w", err)
	}
	device := s.Device()
	gpu := gpuIdentity{uuid: device.UUID(), libraries: fmt.Sprintf("%s, CUDA %s, %+v", device.Arithmetic(), driver.CUDA, device.Libraries())}
	for _, g := range driver.GPUs {
		if g.UUID == device.UUID() {
			gpu.name = g.Name
		}
	}
	return gpu, nil
}

// storedResult is the path of a file in the user's cache with the warnings of a completed check. It is empty if there is no cache.
type storedResult string

// locateResult returns the file for a network on a GPU. It does not depend on the weights.
func (c Checker) locateResult(gpu gpuIdentity, n Network) storedResult {
	cache, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	m := n.Model
	n.Model = nil // Addresses must not be in the key.
	n.Forward = nil
	key := sha256.New()
	fmt.Fprintf(key, "%q %+v %+v %+v\n", c.Version, gpu, n, m.Kernels())
	if g := m.Graph(); g != nil {
		fmt.Fprintln(key, g.Text)
	} else {
		fmt.Fprintln(key, m.Arch)
	}
	for _, flat := range listFlats(m) { // They differ with the classes and the frozen layers.
		for _, p := range flat.Params() {
			fmt.Fprintln(key, p.Name, p.Shape)
		}
		fmt.Fprintln(key)
	}
	return storedResult(filepath.Join(cache, "mp", "gpu-checks", fmt.Sprintf("%.16x.json", key.Sum(nil))))
}

// read returns the stored warnings. ok is false if the file is missing or damaged.
func (r storedResult) read() (warnings []string, ok bool) {
	text, err := os.ReadFile(string(r))
	if err != nil || json.Unmarshal(text, &warnings) != nil {
		return nil, false
	}
	return warnings, true
}

// write ignores errors, whose only effect is that the next job repeats the check.
func (r storedResult) write(warnings []string) {
	text, err := json.Marshal(append([]string{}, warnings...))
	if r == "" || err != nil || os.MkdirAll(filepath.Dir(string(r)), perm.Dir) != nil {
		return
	}
	_ = atomicfile.Write(string(r), text, perm.File)
}
