package gpureport

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"mp/app/eval/adversarial"
	"mp/run/job"
)

// victimImages is the number of images on which the attacked network is trained.
const victimImages = 512

// attackEps leaves about half of that network's images robust.
const attackEps = "5/255"

// checkAttack checks that an attack fools the same images on the GPU as on the CPU. The network is trained on the CPU,
// so that its robust accuracy does not depend on the GPU.
func (s *session) checkAttack(ctx context.Context) (string, error) {
	if s.isCPU() {
		return "", skipReason("there is no GPU to compare with the CPU")
	}
	w := s.workload
	images := filepath.Join(s.dir, "images")
	if err := generateImages(ctx, images, victimImages, w.attackImages); err != nil {
		return "", err
	}
	options := strings.Fields("--cpu --model resnet8 --recipe best --precision fp32 --image-size 16 --batch-size 32 --augment none --ema 0 --epochs 4")
	victim, err := s.runTrain(ctx, images, options...)
	if err != nil {
		return "", err
	}

	onGPU, err := s.findRobustImages(ctx, victim.Directory, s.devices.Names[0])
	if err != nil {
		return "", err
	}
	onCPU, err := s.findRobustImages(ctx, victim.Directory, job.DeviceCPU)
	if err != nil {
		return "", err
	}
	return compareRobustImages(onGPU, onCPU)
}

// findRobustImages attacks a run, and returns for each image whether it is classified correctly before and after.
func (s *session) findRobustImages(ctx context.Context, run, device string) ([]bool, error) {
	out := filepath.Join(s.dir, "attack-"+device)
	err := s.runMP(ctx, nil, "attack", run, "--attack", s.part, "--eps", attackEps, "--steps", strconv.Itoa(s.workload.attackSteps),
		"--device", device, "--threads", "1", "--out", out)
	if err != nil {
		return nil, err
	}

	text, err := os.ReadFile(filepath.Join(out, "images.json"))
	if err != nil {
		return nil, err
	}
	var details struct{ Attacks []adversarial.Details }
	if err := json.Unmarshal(text, &details); err != nil {
		return nil, fmt.Errorf("decode the attacked images: %w", err)
	}
	var isRobust []bool
	for _, attack := range details.Attacks {
		for _, image := range attack.Images {
			isRobust = append(isRobust, image.Before == image.Class && image.After == image.Class)
		}
	}
	return isRobust, nil
}

// compareRobustImages lets one image in 16 differ, or one of fewer, because rounding changes the path of a search.
func compareRobustImages(onGPU, onCPU []bool) (string, error) {
	images := len(onCPU)
	if len(onGPU) != images {
		return "", fmt.Errorf("the GPU attacked %d images, and the CPU %d", len(onGPU), images)
	}
	var robustOnGPU, robustOnCPU, different int
	for i := range images {
		if onGPU[i] {
			robustOnGPU++
		}
		if onCPU[i] {
			robustOnCPU++
		}
		if onGPU[i] != onCPU[i] {
			different++
		}
	}

	finding := fmt.Sprintf("of %d images, %d are robust on the GPU and %d on the CPU; %d differ", images, robustOnGPU, robustOnCPU, different)
	tolerated := max(images/16, 1)
	switch {
	case different > tolerated:
		return "", fmt.Errorf("%s, more than %d", finding, tolerated)
	case min(robustOnCPU, images-robustOnCPU) <= tolerated:
		return "", fmt.Errorf("%s, but an attack that fools all images or none would pass too", finding)
	}
	return finding, nil
}
