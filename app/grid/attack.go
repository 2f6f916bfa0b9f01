package grid

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/shell"
	"mp/internal/transfer"
	"mp/run/job"
)

// Hidden flags of `mp attack`.
const (
	RequestFlag = "grid-request" // the ID under which the run records the result
	CheckFlag   = "grid-check"   // validate the other flags and exit
)

// Keys of an entry of job.AttacksKey.
const (
	attackKey = "attack"
	dataKey   = "data" // the argument DATA

	// reservedKeys are the flags that the grid or its command sets.
	reservedKeys = "checkpoint model pretrained runs coordinator token token-file tls tls-ca tls-cert tls-key json help " + RequestFlag + " " + CheckFlag
)

// attack is one `mp attack` command for every run.
type attack struct {
	flags map[string]string
	node  *node
	id    string // see hash
}

// parseAttacks reads the value of job.AttacksKey, which may be nil. `mp attack` itself checks the flags.
func parseAttacks(n *node) (all []attack, err error) {
	if n == nil {
		return nil, nil
	}
	if len(n.asList()) > maxAttacks {
		return nil, n.errorf("attacks: at most %d entries are supported", maxAttacks)
	}
	for _, item := range n.asList() {
		a := attack{flags: map[string]string{}, node: item}
		if item.kind == scalarNode {
			a.flags[attackKey] = item.text
		}
		for i, key := range item.keys {
			if name, _, _ := strings.Cut(key, "="); slices.Contains(strings.Fields(reservedKeys), name) {
				return nil, item.items[i].errorf("attacks: remove %s, which the grid sets for each run", key)
			}
			if a.flags[key], err = formatFlagValue(key, item.items[i]); err != nil {
				return nil, err
			}
		}
		if len(a.flags) == 0 {
			return nil, item.errorf("attacks: expected flags of `mp attack`, such as \"- {attack: pgd, eps: 8/255}\"")
		}
		all = append(all, a)
	}
	return all, nil
}

// formatFlagValue joins a list, or the NAME=VALUE pairs of a mapping, as the flag expects them.
func formatFlagValue(key string, n *node) (text string, err error) {
	if key == "filter" {
		return n.join(key, ";")
	}
	if n.kind != mappingNode {
		return n.join(key, ",")
	}
	values := map[string]string{}
	for i, name := range n.keys {
		if values[name], err = n.items[i].join(name, ","); err != nil {
			return "", err
		}
	}
	return strings.Join(formatPairs(values), ","), nil
}

func isOutputFlag(name string) bool { return name == "out" || name == "save" }

// split returns an attack for each name in --attack, so that adding a name does not repeat the others. Attacks that share
// an output stay together.
func (a attack) split() (parts []attack) {
	if a.flags[attackKey] == "" || a.flags["out"]+a.flags["save"] != "" {
		return []attack{a}
	}
	for name := range strings.SplitSeq(a.flags[attackKey], ",") {
		part := attack{flags: maps.Clone(a.flags), node: a.node}
		part.flags[attackKey] = strings.TrimSpace(name)
		parts = append(parts, part)
	}
	return parts
}

// hash identifies the attack by its flags, apart from where it runs, and by the content of the files that they name.
func (a attack) hash(ctx context.Context) (string, error) {
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(a.flags)) {
		if slices.Contains([]string{"device", "cuda-graphs", "skip-gpu-check", "wait", "quiet", "verbose"}, name) {
			continue
		}
		fmt.Fprintf(h, "%q=%q\n", name, a.flags[name])
		for word := range strings.SplitSeq(a.flags[name], ",") {
			path := findNamedFile(word)
			if path == "" || isOutputFlag(name) {
				continue
			}
			_, sum, err := transfer.SumFile(ctx, path)
			if err != nil {
				return "", err
			}
			fmt.Fprintln(h, sum)
		}
	}
	return fmt.Sprintf("%.8x", h.Sum(nil)), nil
}

// findNamedFile returns the file in a value of the form [ATTACK+]FILE[:FUNCTION], or "" if there is none.
func findNamedFile(value string) string {
	whole, _ := job.MethodOptions{TrainingMethod: value}.MethodFile()
	_, afterAttack, _ := strings.Cut(whole, "+")
	for _, path := range []string{whole, afterAttack} {
		// A file that happens to be called pgd or 100 is not meant.
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && strings.ContainsAny(path, "./") {
			return path
		}
	}
	return ""
}

// formatFlags returns the flags for one run. Its name keeps its outputs apart from those of the others.
func (a attack) formatFlags(run string) (flags []string) {
	for _, name := range slices.Sorted(maps.Keys(a.flags)) {
		value := a.flags[name]
		if stem, isFile := strings.CutSuffix(value, ".safetensors"); isOutputFlag(name) && isFile {
			value = stem + "-" + run + ".safetensors"
		} else if isOutputFlag(name) && value != "" {
			value = filepath.Join(value, run)
		}
		if name != dataKey {
			flags = append(flags, "--"+name+"="+value)
		}
	}
	return flags
}

// describe returns the attack's entry as NAME=VALUE words.
func (a attack) describe() string {
	words := formatPairs(a.flags)
	for i, word := range words {
		name, value, _ := strings.Cut(word, "=")
		words[i] = name + "=" + shell.Quote(value)
	}
	return strings.Join(words, " ")
}
