package evaluation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"mp/app/eval/adversarial"
	"mp/run/result"
	"mp/test/cmdtest"
)

func TestAttackSummaryFitsEightyColumns(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	for name, flags := range map[string]string{
		"default attacks": "",
		"warnings":        "--attack bim,pgd --step-size 1/255 --smallest-eps",
		"union":           "--attack fgsm,bim,pgd --norm linf,l2 --eps 8/255,0.5 --targeted least-likely",
		"two models":      "--attack course,mifgsm --curve steps --points 2 --checkpoint " + weights,
	} {
		t.Run(name, func(t *testing.T) {
			args := slices.Concat([]string{"attack", dir, "--checkpoint", weights, "--steps=1", "--threads=1"}, strings.Fields(flags))
			_, stdout, _ := cmdtest.Run(args...)
			for line := range strings.SplitSeq(stdout, "\n") {
				isOneWord := len(strings.Fields(line)) == 1 // a path
				if utf8.RuneCountInString(line) > 80 && !isOneWord {
					t.Errorf("line exceeds 80 columns: %s", line)
				}
			}

			var got adversarial.Result
			cmdtest.RunJSON(t, &got, args...)
			words := strings.Join(strings.Fields(stdout), " ")
			for _, r := range got.Rows {
				cmdtest.WantAll(t, words, fmt.Sprintf("%s %s %s %.1f %s %.1f %s", r.Attack, r.NormText(), result.FormatEps(r.Eps),
					r.Clean1, result.ComputeInterval(r.Clean1, r.Images), *r.Robust, result.ComputeInterval(*r.Robust, r.Images)))
			}
			cmdtest.WantAll(t, words, got.Warnings()...)
		})
	}
}
