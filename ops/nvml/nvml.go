// Package nvml asks NVIDIA's driver about the GPUs of this machine: their utilisation, which programs use their memory, and
// whether programs may compute on them. It loads the driver's management library on the first request, so neither a program
// that never asks nor a machine without a driver needs the library.
//
// It must never import libtorch or another package of this module: `mp doctor` uses it on machines that cannot train. Start
// reading at Open.
package nvml

import (
	"errors"
	"fmt"
	"unsafe"
)

// ErrNoDriver is wrapped by Open's error where this machine has no NVIDIA driver, or not its library.
var ErrNoDriver = errors.New("no NVIDIA driver")

// Library is the driver's, loaded for as long as the process lives. It is safe for concurrent use.
type Library struct{ driver *driver }

// Open loads the driver's library.
func Open() (*Library, error) { return open("libnvidia-ml.so.1") }

func open(path string) (*Library, error) {
	d, err := load(path)
	if err != nil {
		return nil, err
	}
	return &Library{d}, nil
}

// Device is one GPU. It is safe for concurrent use.
type Device struct {
	driver *driver
	handle unsafe.Pointer
}

// Devices lists the machine's GPUs in the order of their places on the bus.
func (l *Library) Devices() ([]Device, error) {
	n, err := l.driver.count()
	if err != nil {
		return nil, fmt.Errorf("count GPUs: %w", err)
	}
	all := make([]Device, n)
	for i := range all {
		h, err := l.driver.byIndex(i)
		if err != nil {
			return nil, fmt.Errorf("find GPU %d: %w", i, err)
		}
		all[i] = Device{l.driver, h}
	}
	return all, nil
}

// At finds the GPU at a place of the bus, such as 0000:17:00.0.
func (l *Library) At(place string) (Device, error) {
	h, err := l.driver.byPlace(place)
	if err != nil {
		return Device{}, fmt.Errorf("find the GPU at %s: %w", place, err)
	}
	return Device{l.driver, h}, nil
}

// Use is how a GPU is used by all processes together.
type Use struct {
	// Busy is the share of the last fraction of a second in which something was computed, 0 to 1; less than 0 where the
	// driver does not say, as of a part of a GPU.
	Busy        float64
	Used, Total int64 // bytes of memory
}

// Use asks how the GPU is used now.
func (d Device) Use() (Use, error) {
	used, total, err := d.driver.memory(d.handle)
	if err != nil {
		return Use{}, fmt.Errorf("query GPU memory: %w", err)
	}
	u := Use{Busy: -1, Used: used, Total: total}
	if percent, err := d.driver.busy(d.handle); err == nil {
		u.Busy = float64(percent) / 100
	}
	return u, nil
}

// Mode says which processes may use a GPU.
type Mode int

// The modes.
const (
	Shared    Mode = iota // any number of processes
	Exclusive             // one process at a time
	Closed                // nobody
)

// About is what a GPU is and who computes on it.
type About struct {
	Name      string
	Mode      Mode
	Processes int // that hold a part of it now; 0 also where the driver does not say
}

// About asks for it.
func (d Device) About() (About, error) {
	name, err := d.driver.name(d.handle)
	if err != nil {
		return About{}, fmt.Errorf("query GPU name: %w", err)
	}
	a := About{Name: name}
	if mode, err := d.driver.mode(d.handle); err == nil {
		switch mode {
		case exclusiveProcess, exclusiveThread:
			a.Mode = Exclusive
		case prohibited:
			a.Mode = Closed
		}
	}
	if n, err := d.driver.processes(d.handle); err == nil {
		a.Processes = n
	}
	return a, nil
}
