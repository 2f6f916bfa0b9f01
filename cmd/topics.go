package cmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/docs"
)

// topic is something that `mp help` explains beside the verbs: a page of docs/.
type topic struct {
	name, short string
	page        string
}

// topics are those that `mp help` lists.
func topics() []topic {
	return []topic{
		{"install", "Install mp with pip or without; where libtorch comes from", "install.md"},
		{"quickstart", "From an empty folder to a trained network", "quickstart.md"},
		{"images", "Train on your own images: folders, lists and archives", "data.md"},
		{"commands", "Every command with an example; flags, job files, exit codes", "commands.md"},
		{"course", "The course's exercise, part by part, with commands", "course.md"},
		{"own-networks", "Train a network of your own, written in PyTorch", "own-networks.md"},
		{"fine-tuning", "Start from trained weights; classes of different sizes", "fine-tuning.md"},
		{"attacks", "Attacks, robust training and how to measure both", "attacks.md"},
		{"robustness", "Noise, blur, weather and compression; certified radii", "robustness.md"},
		{"cluster", "Several machines: coordinators, workers, jobs", "cluster.md"},
		{"monitoring", "Web page, terminal, TensorBoard, Prometheus and Grafana", "monitoring.md"},
		{"verifying", "Compute parts of a run again, and compare", "verifying.md"},
		{"backup", "Copies of checkpoints; backup and restore of a cluster", "backup.md"},
		{"failures", "What exit codes and messages mean, and what to do", "failures.md"},
		{"drills", "Fault injection: test how a cluster handles failures", "drills.md"},
		{"upgrading", "How to change to another version", "upgrading.md"},
		{"files", "What is in a run's directory, a pack, a checkpoint", "file-formats.md"},
		{"step", "How one step is computed by many workers", "architecture.md"},
		{"extending", "Add a model, an attack, a metric or a drill", "extending.md"},
	}
}

// print shows the topic.
func (t topic) print(e *cli.Env, c *cobra.Command) error {
	text, err := t.text()
	if err != nil {
		return err
	}
	out := cli.Raw(c.OutOrStdout())
	r := pageRenderer{width: min(max(e.Width(out), 60), 120), color: e.UseColor(out)}
	_, err = io.WriteString(out, r.render(text))
	return err
}

// text is the topic's Markdown.
func (t topic) text() (string, error) {
	page, err := docs.Pages.ReadFile(t.page)
	if err != nil {
		return "", fmt.Errorf("read page %s: %w", t.page, err)
	}
	return string(page), nil
}
