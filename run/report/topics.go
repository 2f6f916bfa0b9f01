package report

import "slices"

// IDs of the sections that have a topic. They are also anchors of the HTML page.
const (
	sectionAuthors     = "authors" // never generated: the authors appear below the title
	sectionSummary     = "in-short"
	sectionConvolution = "convolution"
	sectionTransformer = "transformer"
	sectionCustomModel = "own-design"
	sectionAdversarial = "robustness"
	sectionSimpleNet   = "simplenet"
	sectionAttacks     = "attacks"
	sectionSaliency    = "looking"
)

// topic is a subject that the course asks students to write about.
type topic struct {
	section  string
	headings []string // synonyms; the manual uses the first
}

func topics() []topic {
	return []topic{
		{sectionAuthors, []string{"Authors", "Author", "Team"}},
		{sectionConvolution, []string{"Custom convolution", "Own convolution", "Convolution"}},
		{sectionConvolution, []string{"SimpleNet with the custom convolution", "SimpleNet with the own convolution"}},
		{sectionTransformer, []string{"Vision transformer", "Window transformer", "Transformer", titleTransformer}},
		{sectionCustomModel, []string{"Custom model", "Own network"}},
		{sectionCustomModel, []string{"Fine-tuned ResNet-18", "ResNet-18", "Fine-tuning"}},
		{sectionAdversarial, []string{"Adversarial training", titleAdversarial}},
		{sectionSimpleNet, []string{"SimpleNet"}},
		{sectionAttacks, []string{"Adversarial robustness", "Attacks", "PGD"}},
		{sectionSaliency, []string{"Saliency maps", "Saliency"}},
	}
}

func (t topic) hasHeading(heading string) bool {
	return slices.ContainsFunc(t.headings, func(h string) bool { return isSameHeading(h, heading) })
}

// findTopic returns the zero topic for an unknown heading.
func findTopic(heading string) topic {
	for _, t := range topics() {
		if t.hasHeading(heading) {
			return t
		}
	}
	return topic{}
}
