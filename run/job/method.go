package job

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// MethodOptions are the options of a training method that the user has written; see docs/own-functions.md.
type MethodOptions struct {
	TrainingMethod  string `yaml:"training-method,omitempty" json:"training-method,omitempty"`
	Hyperparameters string `yaml:"hyperparameters,omitempty" json:"hyperparameters,omitempty"`
	Teacher         string `yaml:"teacher,omitempty" json:"teacher,omitempty"`

	MethodGraph   string `yaml:"method-graph,omitempty" json:"method-graph,omitempty"` // the method file, encoded like Spec.Graph
	MethodSHA256  string `yaml:"method-sha256,omitempty" json:"method-sha256,omitempty"`
	MethodSource  string `yaml:"method-source,omitempty" json:"method-source,omitempty"` // MethodRequest when MethodGraph was made
	MethodCode    string `yaml:"method-code,omitempty" json:"method-code,omitempty"`
	TeacherSHA256 string `yaml:"teacher-sha256,omitempty" json:"teacher-sha256,omitempty"`
	TeacherSize   int    `yaml:"teacher-size,omitempty" json:"teacher-size,omitempty"`
	IsOwnTeacher  bool   `yaml:"own-teacher,omitempty" json:"own-teacher,omitempty"`
	Outputs       string `yaml:"outputs,omitempty" json:"outputs,omitempty"` // see Outputs; empty: the dataset's classes
}

const groupMethod = "training method"

func methodOptions() []Option {
	withMethod := requires("--training-method", Spec.hasMethod)
	return inGroup(groupMethod, []Option{
		{
			Name: "training-method", Field: func(s *Spec) any { return &s.TrainingMethod }, Optional: true,
			Help: "your own loss and attack: a Python function as FILE.py:NAME, a file from mp_trainer.export_method, or fare (see mp help " +
				"own-functions); default: cross-entropy",
			check: checkMethodName, display: displayOwnLine, traits: NamesFile | NotInFingerprint | NotAChange | InSummary,
		},
		{
			Name: "hyperparameters", Field: func(s *Spec) any { return &s.Hyperparameters }, Optional: true,
			Help: "arguments of the training method, such as beta=3,eps=4/255; the others keep their values from --job or --resume; default: those in its definition",
			check: func(value string) error {
				_, err := ParseHyperparameters(value)
				return err
			},
			applies: withMethod, display: displayOwnLine, traits: AcceptsList | InSummary,
		},
		{
			Name: "teacher", Field: func(s *Spec) any { return &s.Teacher }, Optional: true,
			Help:    "run, checkpoint or Hugging Face model that the training method calls as s.teacher; default: none, or the initial network with --recipe fare",
			applies: withMethod, display: displayOwnLine, traits: NamesFile | NotInFingerprint | NotAChange | InSummary,
		},
		{
			Name: "method-graph", Field: func(s *Spec) any { return &s.MethodGraph }, Hidden: true, Optional: true,
			Help:    "operations of the training method",
			applies: withMethod, traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "method-sha256", Field: func(s *Spec) any { return &s.MethodSHA256 }, Hidden: true, Optional: true,
			Help:    "hash of the training method",
			applies: withMethod, traits: AffectsMethod,
		},
		{
			Name: "method-source", Field: func(s *Spec) any { return &s.MethodSource }, Hidden: true, Optional: true,
			Help:    "file and hyperparameters that the training method was made from",
			applies: withMethod, traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "method-code", Field: func(s *Spec) any { return &s.MethodCode }, Hidden: true, Optional: true,
			Help:    "hash of the training method's Python code, whatever its hyperparameters",
			applies: withMethod, traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "teacher-sha256", Field: func(s *Spec) any { return &s.TeacherSHA256 }, Hidden: true, Optional: true,
			Help:    "hash of the teacher",
			applies: appliesIf(func(s Spec) bool { return s.hasMethod() && s.Teacher != "" }), traits: AffectsMethod,
		},
		{
			Name: "teacher-size", Field: func(s *Spec) any { return &s.TeacherSize }, Hidden: true, Optional: true,
			Help:    "input size of a teacher whose file records none; 0 uses the job's",
			applies: appliesIf(func(s Spec) bool { return s.hasMethod() && s.Teacher != "" }), bounds: between(0, 1024),
		},
		{
			Name: "own-teacher", Field: func(s *Spec) any { return &s.IsOwnTeacher }, Hidden: true, Optional: true,
			Help:    "the teacher is the initial network, and has the job's input size and normalization",
			applies: appliesIf(func(s Spec) bool { return s.hasMethod() && s.Teacher != "" }),
		},
		{
			Name: "outputs", Field: func(s *Spec) any { return &s.Outputs }, Hidden: true, Optional: true,
			Help:    "outputs of the network, if the job ignores the dataset's classes",
			applies: withMethod,
		},
	})
}

func (s Spec) hasMethod() bool { return s.TrainingMethod != "" }

// MeasuresRobustness reports whether --adv-eps, --adv-norm and --adv-watch-images have an effect: in adversarial
// training, and with a training method and held-out images.
func (s Spec) MeasuresRobustness() bool {
	validatesMethod := s.hasMethod() && s.AdvWatchImages > 0
	return s.IsAdversarial() || validatesMethod
}

// MethodRequest returns the options that determine MethodGraph, apart from the content of files.
func (o MethodOptions) MethodRequest() string {
	return strings.TrimSpace(o.TrainingMethod + " " + o.Hyperparameters)
}

// MethodFile splits TrainingMethod into a path and, if that is Python source, the name of a function. The path of a
// built-in method is empty.
func (o MethodOptions) MethodFile() (path, function string) {
	if o.TrainingMethod == MethodFARE {
		return "", MethodFARE
	}
	if i := strings.LastIndex(o.TrainingMethod, ".py:"); i >= 0 {
		return o.TrainingMethod[:i+len(".py")], o.TrainingMethod[i+len(".py:"):]
	}
	return o.TrainingMethod, ""
}

func checkMethodName(value string) error {
	if path, function := (MethodOptions{TrainingMethod: value}).MethodFile(); function == "" && strings.HasSuffix(path, ".py") {
		return fmt.Errorf("%s: name the function, as in %s:trades", value, path)
	}
	return nil
}

// setMethodDefaults adapts the defaults d to the training method of s, which replaces a recipe's loss and attack.
// The targets and robust validation remain, so that the method and the recipe select their checkpoints alike.
func setMethodDefaults(d *Spec, s Spec) {
	d.LinearProbe = false // It would fit the head by cross-entropy, and could remain the best checkpoint.
	recipe := *d
	natural := Spec{}
	setAdversarialDefaults(&natural, Spec{})
	for _, o := range Options() {
		if o.Group == groupAdversarial {
			o.copy(d, natural)
		}
	}

	if s.BestMetric == "" && !s.IsExplicit("adv-watch-images") {
		d.AdvWatchImages = recipe.AdvWatchImages
	}
	if cmp.Or(s.AdvWatchImages, d.AdvWatchImages) == 0 {
		return
	}

	d.AdvEps = recipe.AdvEps
	d.AdvNorm = recipe.AdvNorm
	if hasOtherNorm := s.AdvNorm != "" && s.AdvNorm != recipe.AttackNorm(); hasOtherNorm || d.AdvEps == "" {
		d.AdvEps = map[bool]string{false: defaultEps, true: defaultEpsL2}[s.AdvNorm == AdvL2]
	}
}

// ListReplacedByMethod returns the flags and values of the recipe that the job's training method replaces.
func (s Spec) ListReplacedByMethod() (flags []string) {
	recipe, _ := Default(Spec{Recipe: s.Recipe, Model: s.Model, Epochs: s.Epochs, Init: s.Init}) // the job is valid
	for _, o := range Options() {
		isAttackOption := o.Group == groupAdversarial && o.Name != "adv-watch-images"
		isReplaceable := isAttackOption || o.Name == "linear-probe"
		isRecipeAttack := o.Name == "adversarial" && recipe.IsAdversarial()
		isOff := o.IsZero(s) || isRecipeAttack
		if isReplaceable && isOff && !o.IsZero(recipe) {
			flags = append(flags, "--"+o.Name+" "+o.Value(recipe))
		}
	}
	return flags
}

// DropDefaults sets the named options to zero unless they are explicit, and returns the flags and values that it dropped.
func (s *Spec) DropDefaults(names ...string) (flags []string) {
	for _, o := range Options() {
		if slices.Contains(names, o.Name) && !s.IsExplicit(o.Name) && !o.IsZero(*s) {
			flags = append(flags, "--"+o.Name+" "+o.Value(*s))
			o.copy(s, Spec{})
		}
	}
	return flags
}

// checkMethod reports options that conflict with a training method. What depends on its content is checked when it is read.
func (s Spec) checkMethod(report func(string, ...any)) {
	switch {
	case !s.hasMethod() && s.Labels == "none":
		report("--labels none needs a --training-method that reads no labels, such as that of --recipe fare")
	case !s.hasMethod():
	case s.IsAdversarial():
		report("--training-method cannot be used with --adversarial %s: the method has its own attack; use --adversarial none", s.Adversarial)
	case s.Noise > 0:
		report("--noise cannot be used with --training-method: add it in the method, with s.normal")
	case s.IsUnsupervised():
		s.checkUnsupervised(report)
	}
}

// checkMethodAttack is checkAdversarial for a job with a training method, whose only built-in attack is that on the
// held-out images.
func (s Spec) checkMethodAttack(report func(string, ...any)) {
	rest := s
	if s.MeasuresRobustness() {
		rest.AdvEps = ""
		rest.AdvNorm = ""
		rest.AdvWatchImages = 0
		eps, err := ParseDistance(s.AdvEps)
		outOfRange := eps > 1 && s.AdvNorm != AdvL2
		if err != nil || outOfRange {
			report("--adv-eps %q: expected a positive distance for pixels in [0, 1], such as 8/255", s.AdvEps)
		}
	}

	flags := rest.listAttackFlags()
	if s.AdvWatch != WatchWarn {
		flags = append(flags, "--adv-watch")
	}
	if flags != nil {
		report("%s cannot reach a --training-method: use --hyperparameters; "+
			"only --adv-watch-images, with --adv-eps and --adv-norm, selects an attack on held-out images", strings.Join(flags, ", "))
	}
}

// summarizeMethod returns the lines of Summary about the training method and the teacher.
func (s Spec) summarizeMethod() (text string) {
	if s.hasMethod() {
		text += SummaryLine("method", fmt.Sprintf("%s (SHA-256 %.12s)", s.MethodRequest(), cmp.Or(s.MethodSHA256, "unknown")))
	}
	if s.Teacher != "" {
		text += SummaryLine("teacher", fmt.Sprintf("%s (SHA-256 %.12s)", s.Teacher, cmp.Or(s.TeacherSHA256, "unknown")))
	}
	return text
}
