package cmd

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/docs"
)

// topic is the page docs/NAME.md, which `mp help NAME` displays.
type topic struct{ name, short string }

// manualPart is a group of topics.
type manualPart struct {
	title  string
	topics []topic
}

// manualParts returns the manual in reading order.
func manualParts() []manualPart {
	return []manualPart{
		{"Start", []topic{
			{"install", "Install mp, libtorch and GPU support"},
			{"quickstart", "From a folder of photos to an ONNX model"},
		}},
		{"Guides", []topic{
			{"images", "Labels, splits and sizes of your own images"},
			{"training", "Train, resume, reproduce, balance and augment"},
			{"gpus", "Choose GPUs and shards, and keep them busy"},
			{"fine-tuning", "Start from pretrained weights"},
			{"models", "Built-in models and published checkpoints"},
			{"own-networks", "Train your own PyTorch model"},
			{"evaluation", "Metrics, wrong labels, explanations and reports"},
			{"exporting", "ONNX, PyTorch and Hugging Face formats"},
			{"python", "Use mp from Python"},
			{"attacks", "Measure accuracy under attack"},
			{"adaptive-attacks", "Attack with your own loss or algorithm"},
			{"adversarial-training", "Train a robust model"},
			{"training-methods", "Train with your own loss and attack"},
			{"experiments", "Grids of seeds and options, and their tables"},
			{"robustness", "Common corruptions and certified radii"},
			{"imagenet", "From the ImageNet download to a RobustBench figure"},
			{"monitoring", "Web page, TensorBoard, MLflow and Prometheus"},
			{"course", "The MiniPlaces course exercises, with commands"},
		}},
		{"Operate", []topic{
			{"cluster", "Coordinators, workers and jobs"},
			{"deployment", "Slurm and Kubernetes"},
			{"backup", "Checkpoint copies; cluster backup and restore"},
			{"upgrading", "Upgrade to another version"},
			{"verifying", "Replay a run and compare it with its record"},
			{"fault-injection", "Test how a cluster handles failures"},
			{"troubleshooting", "Exit codes and error messages"},
		}},
		{"Reference", []topic{
			{"commands", "Run names, variables, job files and output"},
			{"flags", "Every flag with its default"},
			{"migrating", "From timm's and torchvision's flags"},
			{"datasets", "Layouts, formats and known datasets"},
			{"model-families", "Tested models of timm, torchvision and RobustBench"},
			{"recipes", "Built-in and published recipes"},
			{"dataset-reference", "Exact rules for tables, splits and evaluation"},
			{"training-reference", "Exact rules for inputs, checkpoints and shards"},
			{"method-reference", "What a training method can use"},
			{"cluster-reference", "Exact rules for scheduling, datasets and lost files"},
			{"attack-list", "Every attack with its defaults"},
			{"precision", "Number formats, kernels and GPU fallbacks"},
			{"file-formats", "Runs, checkpoints, packs and size limits"},
			{"benchmarks", "Measured accuracy, speed and recovery"},
		}},
		{"Develop", []topic{
			{"architecture", "How a step is computed; glossary"},
			{"extending", "Add an option, a model, an attack or a metric"},
		}},
	}
}

// topicAliases maps the released names of renamed topics to their current names.
func topicAliases() map[string]string {
	return map[string]string{
		"drills": "fault-injection", "error-analysis": "evaluation", "failures": "troubleshooting", "files": "file-formats", "step": "architecture",
	}
}

// topics returns the help topics in reading order.
func topics() []topic {
	var all []topic
	for _, part := range manualParts() {
		all = append(all, part.topics...)
	}
	return all
}

// findTopic returns the topic with the given name or alias.
func findTopic(name string) (topic, bool) {
	if current, ok := topicAliases()[name]; ok {
		name = current
	}
	all := topics()
	i := slices.IndexFunc(all, func(t topic) bool { return t.name == name })
	if i < 0 {
		return topic{}, false
	}
	return all[i], true
}

// print renders the topic's page to the output of c.
func (t topic) print(e *cli.Env, c *cobra.Command) error {
	page, err := docs.Pages.ReadFile(t.name + ".md")
	if err != nil {
		return fmt.Errorf("read page %s: %w", t.name, err)
	}
	out := cli.Raw(c.OutOrStdout())
	r := markdownRenderer{width: min(max(e.Width(out), 60), 120), color: e.UseColor(out)}
	_, err = io.WriteString(out, r.render(string(page)))
	return err
}
