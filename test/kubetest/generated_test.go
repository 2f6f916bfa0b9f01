package kubetest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

// generateWords returns words that YAML reads as another type, and random ones at the limits of names, labels and tags.
func generateWords(t *testing.T, random *rand.Rand) []string {
	text, err := os.ReadFile("../../deploy/testdata/words.txt")
	if err != nil {
		t.Fatal(err)
	}
	words := strings.Split(strings.TrimSpace(string(text)), "\n")
	for _, alphabet := range []string{"0123456789", "abex019-", "aZ09_.-"} {
		for _, length := range []int{30, 31, 63, 64, 128} {
			word := make([]byte, length)
			for i := range word {
				word[i] = alphabet[random.IntN(len(alphabet))]
			}
			words = append(words, string(word))
		}
	}
	return words
}

// Each word is given to all flags. A flag that mp refuses is dropped, and the API server must accept what remains.
func TestGeneratedInputsAreAccepted(t *testing.T) {
	p, f := startWithoutNode(t)
	p.installCRDs(t, requireEnv(t, "KINDS"))
	s := f.startShell(p)
	s.run("echo 'epochs: 1' > job.yaml")
	random := rand.New(rand.NewPCG(1, 2))
	choose := func(options ...string) string { return options[random.IntN(len(options))] }

	for _, word := range generateWords(t, random) {
		flags := map[string]string{
			"namespace":   word,
			"job-key":     word,
			"queue":       word,
			"image":       choose("", "mp:", "registry:5000/a/mp:") + word,
			"data":        choose("", "/srv/") + word,
			"checkpoints": choose("", "s3://") + word,
			"s3-endpoint": choose("http://s3:", "https://s3.") + word,
			"mlflow":      choose("http://", "http://mlflow.") + word,
		}
		overlay := choose("local --workers 2", "gpu --gpus 64 --gpus-per-pod 64", "kueue --gpus 1000 --with dra", "jobset --gpus 1")
		s.renderAcceptedFlags("KUBECONFIG=/dev/null mp deploy render --image mp:1 --job job.yaml --overlay "+overlay, flags)

		// A dry run needs the namespace to exist.
		s.run(`awk -v RS='\n---\n' '/\nkind: Namespace\n/' all.yaml | kubectl apply -f -`)
		s.run("kubectl apply --dry-run=server -f all.yaml > /dev/null")
	}
}

// renderAcceptedFlags writes all.yaml with those flags that command does not refuse as bad input.
func (s *userShell) renderAcceptedFlags(command string, flags map[string]string) {
	for {
		line := command
		for name, value := range flags {
			line += fmt.Sprintf(" --%s='%s'", name, value)
		}
		output := s.run(line + " > all.yaml || test $? = 64")
		_, reason, isRefused := strings.Cut(output, "invalid deployment: ")
		if !isRefused {
			return
		}

		name := strings.Trim(strings.Fields(strings.TrimPrefix(reason, "invalid "))[0], "-:")
		if flags[name] == "" {
			s.t.Fatal("the error names no generated flag")
		}
		delete(flags, name)
	}
}
