package bench

// The cluster for which `mp bench ring --replay` measures efficiency, and docs/benchmarks.md computes it. That page states the sources.
const (
	GPUsPerMachine = 8
	// ResNetFLOPS follows from NVIDIA's ResNet-50 on eight A100s: images per second, times three passes of 8.2 GFLOP.
	ResNetFLOPS = 15977.0 / 8 * 3 * 8.2e9
	HopSeconds  = 50e-6 // assumed

	// Bytes per second, in each direction.
	EthernetSpeed = 25e9 / 8
	NVLinkSpeed   = 300e9
	PCIeSpeed     = 32e9
	memorySpeed   = 2039e9
)

// UpdateSeconds returns the time of the work that every GPU repeats for a gradient of so many elements.
func UpdateSeconds(elements int) float64 {
	const passes = 12 // over memory: five for fixed point, and up to seven for SGD and the EMA
	return passes * 4 * float64(elements) / memorySpeed
}

// salmanBatchSeconds is the time in which one GPU computes a batch of the recipe salman2020.
const salmanBatchSeconds = 9500e15 / (90 * 1_281_167) * 512 / ResNetFLOPS

// stepPhases are the seconds of a step's phases on one GPU. replay.py reads the same JSON.
type stepPhases struct {
	Attack   float64 `json:"attack"`
	Forward  float64 `json:"forward"`
	Backward float64 `json:"backward"`
	Update   float64 `json:"update"`
}

// newStepPhases returns the phases of salman2020. A forward pass, the gradient of the images and that of the weights take equally long.
func newStepPhases(gpus, elements int) stepPhases {
	const attackPasses = 2 * scalingAttackSteps
	pass := salmanBatchSeconds / float64(gpus) / (attackPasses + 3)
	return stepPhases{Attack: attackPasses * pass, Forward: pass, Backward: 2 * pass, Update: UpdateSeconds(elements)}
}

// calculateEfficiency returns the speed-up over one GPU divided by the number of GPUs, for a step of so many seconds.
func (p stepPhases) calculateEfficiency(gpus int, seconds float64) float64 {
	return (salmanBatchSeconds + p.Update) / float64(gpus) / seconds
}
