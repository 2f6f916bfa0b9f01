package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"mp/internal/shell"
)

type devices struct {
	gpus       []int // the indices that the demo uses: none, one, or two of the same model
	hasOnlyCPU bool  // so mp's default device is right
}

// finding is a line of `mp doctor --json`.
type finding struct{ Name, Mark, Found string }

// findDevices asks mp for the GPUs, since only it knows which of them its libraries support.
func findDevices(ctx context.Context, s *session) (devices, error) {
	doctor := exec.CommandContext(ctx, "./mp", "doctor", "--json")
	doctor.Env = s.env
	// It exits with 1 if something is missing, such as a driver. The CPU still works then.
	out, runErr := doctor.Output()

	var report struct{ Findings []finding }
	if err := json.Unmarshal(out, &report); err != nil {
		return devices{}, fmt.Errorf("run mp doctor: %w", cmp.Or(runErr, err))
	}
	reportsNoGPU := func(f finding) bool { return f.Name == "NVIDIA" }
	return devices{gpus: chooseGPUs(report.Findings), hasOnlyCPU: slices.ContainsFunc(report.Findings, reportsNoGPU)}, nil
}

// chooseGPUs returns the first GPU that is free, and another of its model. Other models would round differently.
func chooseGPUs(findings []finding) (chosen []int) {
	var chosenModel string
	for _, f := range findings {
		kind, number, _ := strings.Cut(f.Name, " ")
		index, err := strconv.Atoi(number)
		isFreeGPU := kind == "GPU" && err == nil && f.Mark == "ok"
		if !isFreeGPU {
			continue
		}

		model, _, _ := strings.Cut(f.Found, ",")
		if len(chosen) == 0 {
			chosenModel = model
		}
		if model == chosenModel && len(chosen) < 2 {
			chosen = append(chosen, index)
		}
	}
	return chosen
}

// localFlags selects the device of a command that runs without the cluster.
func (d devices) localFlags() (f shell.Flags) {
	switch {
	case len(d.gpus) > 0:
		f.Add("device", d.gpus[0])
	case !d.hasOnlyCPU:
		f.Add("device", "cpu")
	}
	return f
}

// workerCommand returns the command that starts a worker on device 0 or 1.
func (d devices) workerCommand(name string, device int) string {
	switch len(d.gpus) {
	case 0:
		return shell.Command("mp worker --name {} --cpu", name)
	case 1:
		return shell.Command("mp worker --name {} --gpu {} --shares-gpu", name, d.gpus[0])
	default:
		return shell.Command("mp worker --name {} --gpu {}", name, d.gpus[device])
	}
}
