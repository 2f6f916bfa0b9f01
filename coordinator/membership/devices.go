package membership

import (
	"encoding/json"
	"fmt"
)

// wantedDevice is the kind of device that a job's --device asks for. Any GPU index selects all GPUs.
type wantedDevice int

const (
	anyDevice wantedDevice = iota
	wantsCPU
	wantsGPU
)

// findWantedDevice returns the kind of device that a job waits for. Once it has started, its binding decides instead.
func (l *Leader) findWantedDevice(j *Job) wantedDevice {
	if l.config.Embedded || j.Started != 0 || j.Binding.Arithmetic != "" {
		return anyDevice
	}
	wanted, isKnown := l.wantedDevices[j.ID]
	if !isKnown {
		wanted = parseWantedDevice(j.Spec)
		l.wantedDevices[j.ID] = wanted
	}
	return wanted
}

func parseWantedDevice(text []byte) wantedDevice {
	var spec struct{ Device string }
	_ = json.Unmarshal(text, &spec) // a worker reports an invalid job
	switch spec.Device {
	case "", "auto":
		return anyDevice
	case "cpu":
		return wantsCPU
	}
	return wantsGPU
}

func (w wantedDevice) accepts(p *peer) bool { return w == anyDevice || p.isGPU() == (w == wantsGPU) }

// describeWait returns the wait reason of a job for which no such worker is connected.
func (w wantedDevice) describeWait() string {
	switch w {
	case wantsGPU:
		return "waiting for workers with a GPU, which the job asks for; start one with `mp worker --gpu 0`, or submit it with --device auto"
	case wantsCPU:
		return "waiting for workers on a CPU, which the job asks for; start one with `mp worker --cpu`, or submit it with --device auto"
	}
	return "waiting for workers; start one with `mp worker`"
}

// describeUnusedWorkers returns a clause about the free workers that a job cannot use because of their GPU model or
// their libraries, or "".
func (jc *controller) describeUnusedWorkers() string {
	isOnGPUs := jc.candidates[0].peer.isGPU()
	var names []string
	for _, p := range jc.peerList {
		isUnlike := !jc.binding.Versions.Matches(p.binding().Versions)
		if isOnGPUs {
			isUnlike = !jc.binding.matches(p.binding())
		}
		if isUnlike && p.isGPU() == isOnGPUs && p.candidateOf == nil {
			names = append(names, p.worker.shortName())
		}
	}
	switch {
	case len(names) == 0:
		return ""
	case isOnGPUs:
		return fmt.Sprintf(", and without %s: another GPU model or library would round differently", formatList(names))
	}
	return fmt.Sprintf(", and without %s: another version of libtorch would round differently", formatList(names))
}
