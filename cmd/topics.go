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
			{"datasets", "Layouts, labels, splits and sizes of your images"},
			{"training", "Train, resume, balance, augment and use GPUs"},
			{"scaling", "From one GPU to 64, also on slow networks"},
			{"models", "Built-in networks, checkpoints and fine-tuning"},
			{"own-networks", "Train your own PyTorch model"},
			{"evaluation", "Metrics, predictions, explanations and export"},
			{"python", "Use mp from Python"},
			{"results", "List and withdraw the results stored in a run"},
			{"reports", "Write a report with your own text, and an archive"},
			{"attacks", "Measure accuracy under attack"},
			{"robustness", "Adversarial training, certified radii and corruptions"},
			{"own-functions", "Train and attack with your own Python functions"},
			{"encoders", "Fine-tune CLIP and DINO encoders, with or without labels"},
			{"experiments", "Grids of seeds and options, and their tables"},
			{"reproducibility", "Repeat and verify a run; precision and kernels"},
			{"imagenet", "From the ImageNet download to a RobustBench figure"},
			{"monitoring", "Web page, TensorBoard, MLflow and Prometheus"},
			{"course", "The MiniPlaces course exercises, with commands"},
		}},
		{"Operate", []topic{
			{"cluster", "Coordinators, workers, jobs and fault injection"},
			{"deployment", "Slurm and Kubernetes"},
			{"backup", "Checkpoint copies; cluster backup and restore"},
			{"upgrading", "Upgrade to another version"},
			{"troubleshooting", "Exit codes and error messages"},
		}},
		{"Reference", []topic{
			{"commands", "Run names, variables, job files and output"},
			{"flags", "Every flag with its default"},
			{"migrating", "From timm's and torchvision's flags"},
			{"model-families", "Tested models of timm, torchvision and RobustBench"},
			{"recipes", "Built-in and published recipes"},
			{"dataset-reference", "Exact rules for tables, splits, inputs and evaluation"},
			{"training-reference", "Exact rules for schedules, checkpoints and shards"},
			{"gpu-check", "Test a GPU, and the check of each job's network"},
			{"cluster-reference", "Exact rules for scheduling, datasets and lost files"},
			{"attack-list", "Every attack with its defaults"},
			{"file-formats", "Runs, checkpoints, packs and size limits"},
			{"benchmarks", "Measured accuracy, speed and recovery"},
		}},
		{"Develop", []topic{
			{"architecture", "How a step is computed; stable interfaces"},
		}},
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

// findTopic returns the topic with the given name.
func findTopic(name string) (topic, bool) {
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
