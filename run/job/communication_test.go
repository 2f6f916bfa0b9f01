package job

import (
	"fmt"
	"strings"
	"testing"
)

func TestScalingOptionsAreRefusedWithAReason(t *testing.T) {
	const accepted = "<nil>"
	for options, want := range map[string]string{
		"sum-bits: 4":                                  "must be 32, 16, 8 or 6",
		"sum-bits: 32, shards: 128":                    accepted,
		"sum-bits: 6, shards: 256":                     accepted,
		"sum-bits: 8, shards: 256, unbiased-sum: true": accepted,

		"adv-ahead: true":                                           "or remove --adv-ahead",
		"adv-ahead: true, adversarial: trades":                      accepted,
		"adv-ahead: true, adversarial: free":                        "no separate attack",
		"adv-ahead: true, adversarial: nfgsm":                       "one-step attack",
		"adv-ahead: true, adversarial: pgd, adv-steps: 1":           "one-step attack",
		"adv-ahead: true, adversarial: pgd, adv-batch-norm: update": "use --adv-batch-norm train",
		"adv-ahead: true, adversarial: pgd, precision: fp16":        "loss scale",
		"adv-ahead: true, training-method: m.py:f":                  "cannot be separated from its loss",

		"scale-batch: 0.5":                        "must be 1 to 1024",
		"scale-batch: 1, adversarial: free":       accepted,
		"scale-batch: 2, adversarial: free":       "--scale-batch cannot be used with --adversarial free",
		"scale-batch: 2, training-method: m.py:f": "--scale-batch cannot be used with --training-method",
	} {
		t.Run(options, func(t *testing.T) {
			err := resolveJob(t, "batch-size: 256, "+options).Validate()
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		})
	}
}

func TestDeviceDefaultsSuitTheCommunicationOptions(t *testing.T) {
	const gpus = 256
	s := resolveJob(t, "batch-size: 1024, sum-bits: 16, adversarial: pgd, adv-ahead: true")
	plan := s.PlanDevices(DeviceOffer{Devices: []Device{{Processor: OldGPU}}, Workers: gpus, OpenShards: true, OpenPrecision: true})
	if err := s.Validate(); err != nil {
		t.Error(err)
	}
	if s.Shards != gpus {
		t.Errorf("got %d shards, want %d", s.Shards, gpus)
	}
	if !strings.Contains(plan.Format, "--adv-ahead") {
		t.Errorf("got the reason %q, want --adv-ahead", plan.Format)
	}
}

func TestResumeReportsChangedCommunicationOptions(t *testing.T) {
	s := resolveJob(t, "adversarial: pgd, adv-ahead: true, sum-bits: 16")
	for changes, want := range map[string]string{
		"adversarial: trades": "[]",
		"adversarial: nfgsm":  "[adv-ahead true -> false]",
		"adversarial: free":   "[adv-ahead true -> false]",
		"adversarial: none":   "[adv-ahead true -> false]",
		"adv-ahead: false":    "[adv-ahead true -> false]",
		"sum-bits: 8":         "[sum-bits 16 -> 8]",
	} {
		t.Run(changes, func(t *testing.T) {
			resumed, err := resumeJob(s, changes, 1)
			if err != nil {
				t.Fatal(err)
			}
			next := s
			next.AdvAhead = resumed.AdvAhead
			next.SumBits = resumed.SumBits
			if got := fmt.Sprint(s.Changes(next)); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
			if same := s.Fingerprint(nil, nil) == next.Fingerprint(nil, nil); same != (s == next) {
				t.Errorf("got equal fingerprints: %t, want %t", same, s == next)
			}
		})
	}
}
