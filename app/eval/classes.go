package eval

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/data/imagenet"
	"mp/data/layout"
	"mp/data/layout/naming"
	"mp/run/job"
)

// ClassName returns the name of an output for display.
func (s *Session) ClassName(output int) string {
	if output >= len(s.Classes) {
		return fmt.Sprintf("class %d", output)
	}
	return strings.ReplaceAll(s.Classes[output], "_", " ")
}

// ClassNames returns the name of every output as the dataset spells it, or its index.
func (s *Session) ClassNames() []string {
	names := slices.Clone(s.Classes)
	for i := len(names); i < s.Outputs(); i++ {
		names = append(names, strconv.Itoa(i))
	}
	return names
}

// FindClass resolves text, the value of a flag, to an output index. It accepts an exact class name,
// a case-insensitive class or display name, an alias of an ImageNet class, or an index.
func (s *Session) FindClass(flag, text string, outputs int) (int, error) {
	if i := slices.Index(s.Classes, text); i >= 0 {
		return i, nil
	}

	var similar []int
	for i, name := range s.Classes {
		if strings.EqualFold(name, text) || strings.EqualFold(s.ClassName(i), text) {
			similar = append(similar, i)
		}
	}
	if index := imagenet.Find(text); index >= 0 && similar == nil {
		if i := slices.Index(imagenet.Indices(s.Classes), index); i >= 0 {
			return i, nil
		}
	}

	i, err := strconv.Atoi(text)
	switch {
	case len(similar) == 1:
		return similar[0], nil
	case len(similar) > 1:
		return 0, Invalid("--%s %s is ambiguous: it matches %s and %s: use the exact name",
			flag, text, s.Classes[similar[0]], s.Classes[similar[1]])
	case err != nil && s.Classes == nil:
		return 0, Invalid("--%s %s: neither the model nor the dataset has class names: use an index below %d", flag, text, outputs)
	case err != nil || i < 0 || i >= outputs:
		return 0, Invalid("--%s %s: unknown class: use one of the model's %d class names, such as %s, or an index below %d",
			flag, text, outputs, s.ClassName(0), outputs)
	}
	return i, nil
}

// checkClassOrder warns about networks without class names, whose outputs can be matched to the
// dataset's classes only by position. If the dataset numbers its classes, as ImageNet does, the order is unambiguous.
func (s *Session) checkClassOrder() {
	if s.dataset.numbered {
		return
	}
	for _, n := range s.Networks {
		_, hasJob := n.Job()
		trainedOnThisData := hasJob && s.dataset.isTrainingData
		if text := n.FormatOrderWarning(s.Classes); text != "" && !trainedOnThisData {
			s.AddWarning(text)
		}
	}
}

// newClassMatcher returns a function that reports whether a name is a class of the first network.
func (s *Session) newClassMatcher() func(name string) bool {
	n := s.Networks[0]
	names := map[string]bool{}
	for _, name := range n.Classes {
		names[name] = true
	}
	mayBeImageNet := n.Outputs() == imagenet.Classes
	return func(name string) bool {
		if names[name] {
			return true
		}
		return mayBeImageNet && imagenet.Find(name) >= 0
	}
}

// completeIndices gives numeric labels that lack the last classes all outputs of the first network, if that has no names
// for them. For 1,000 outputs, the images must be ImageNet's, because its subsets renumber their classes.
func (s *Session) completeIndices() {
	c := s.dataset
	n := s.Networks[0]
	if len(c.classes) >= n.Outputs() || naming.ParseIndices(c.classes) == nil {
		return
	}

	areIndices := n.Classes == nil && slices.Equal(c.classes, numberClasses(len(c.classes)))
	if n.Outputs() == imagenet.Classes {
		areIndices = c.root.ImageNetIndices() != nil
	}
	if areIndices {
		c.classes = numberClasses(n.Outputs())
		s.Images = c.relabel(s.Images)
	}
}

// dropAbsentClasses removes the dataset's classes that the first network lacks, if none of the images has one.
func (s *Session) dropAbsentClasses() {
	c := s.dataset
	known := map[string]bool{}
	for _, name := range s.Networks[0].Classes {
		known[name] = true
	}
	if !slices.ContainsFunc(s.Images, func(m Image) bool { return m.Label < 0 || !known[c.classes[m.Label]] }) {
		c.classes = slices.DeleteFunc(slices.Clone(c.classes), func(name string) bool { return !known[name] })
		s.Images = c.relabel(s.Images)
	}
}

// relabel converts the labels of images from the classes of c.root to c.classes, and drops the images of other classes.
func (c *sourceDataset) relabel(images []Image) (kept []Image) {
	if len(c.classes) == len(c.root.Classes()) {
		return images
	}

	labels := map[string]int{}
	for i, name := range c.classes {
		labels[name] = i
	}
	listed := c.spellClasses(c.root.Classes())
	for _, m := range images {
		if m.Label < 0 {
			kept = append(kept, m)
			continue
		}
		var ok bool
		if m.Label, ok = labels[listed[m.Label]]; ok {
			kept = append(kept, m)
		}
	}
	return kept
}

// findTrainingNumbers returns the class that each numeric label stood for when the first network was trained, or nil.
func (s *Session) findTrainingNumbers() map[int]string {
	classes := s.Networks[0].Classes
	if naming.ParseIndices(classes) != nil {
		return nil
	}
	for _, n := range s.Networks { // the first may be an export of a later one
		if spec, _ := n.Network.Job(); spec.ClassNumbers != "" && slices.Equal(n.Classes, classes) {
			return spec.ClassOfNumber(classes)
		}
	}
	return nil
}

// rereadTrainingNumbers is findTrainingNumbers for a job without ClassNumbers, whose dataset must be unchanged.
// It returns nil without opening that dataset unless root has numeric labels that may not be the positions of all outputs.
func (s *Session) rereadTrainingNumbers(ctx context.Context, spec job.Spec, root *layout.Root) map[int]string {
	classes := s.Networks[0].Classes
	namesNumbers := classes != nil && naming.ParseIndices(classes) == nil && naming.ParseIndices(root.Classes()) != nil
	if !namesNumbers || spec.Data == "" {
		return nil
	}
	counts, err := root.CountTrainingClasses()
	usesZero := err == nil && root.Classes()[0] == "0" && counts[0] > 0
	if usesZero && len(root.Classes()) == len(classes) {
		return nil
	}

	o := recordedOptions(spec)
	o.ReadOnly = true
	trained, err := layout.Open(ctx, spec.Data, o)
	if err != nil || !slices.Equal(trained.Classes(), classes) {
		return nil
	}
	return trained.ClassOfNumber()
}

// reportAssumedNames reports if the dataset's numeric labels got their names from the training dataset.
func (s *Session) reportAssumedNames() {
	if text := s.dataset.root.DescribeAssumedNames(); text != "" {
		s.Note(s.dataset.dir + ": " + text)
	}
}

// nameNumberedClasses returns a network's classes with the names that the dataset gives to their numbers, if the network
// was trained before it had any. Otherwise it returns them unchanged.
func (c *sourceDataset) nameNumberedClasses(classes []string) []string {
	if c.root == nil || naming.ParseIndices(c.root.Classes()) != nil {
		return classes
	}
	var names []string
	for _, n := range naming.ParseIndices(classes) {
		names = append(names, c.root.ClassOfNumber()[n])
	}
	isDistinct := len(slices.Compact(slices.Sorted(slices.Values(names)))) == len(classes)
	if !isDistinct || slices.Contains(names, "") {
		return classes
	}
	return names
}
