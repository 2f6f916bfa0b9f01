package training

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/run/job"
)

// jobFlags are the flags of a command that starts a job: one for each of job.Options, the job file,
// and two shorthands for --device.
type jobFlags struct {
	command *cobra.Command
	values  job.Spec
	file    string
	gpu     int
	cpu     bool
}

// addJobFlags adds the job flags to c. The help shows the defaults of the default model and recipe.
func addJobFlags(c *cobra.Command) *jobFlags {
	defaults, err := job.Default(job.Spec{Recipe: job.RecipeFast})
	if err != nil {
		panic(err) // the option table is invalid
	}

	j := &jobFlags{command: c}
	flags := c.Flags()
	flags.SortFlags = false
	for _, o := range job.Options() {
		if o.Hidden {
			continue
		}
		f := flags.VarPF(&OptionValue{option: o, spec: &j.values}, o.Name, o.Short, optionHelp(o, defaults))
		f.DefValue = o.Value(defaults)
		f.Annotations = map[string][]string{cli.FlagGroup: {o.Group}, cli.FlagChoices: o.Choices}
		if _, isBool := o.Field(&j.values).(*bool); isBool || o.Name == "pretrained" {
			f.NoOptDefVal = "true"
		}
	}

	flags.IntVar(&j.gpu, "gpu", 0, "train on this GPU index; shorthand for --device; default: as --device")
	flags.Lookup("gpu").DefValue = "" // --gpu 0 is not the default
	flags.BoolVar(&j.cpu, "cpu", false, "train on the CPU; shorthand for --device cpu")
	flags.StringVar(&j.file, "job", "", "YAML file of options, such as a run's job.yaml; keys are flag names without the leading dashes, grid, stages and attacks; "+
		"repeat the flag to let later files override earlier ones; default: none")
	cli.MarkAlternatives(flags, "device", "gpu", "cpu")
	return j
}

// optionHelp returns an option's help. Its first clause, which -h shows, also lists the choices
// and warns if passing the printed default is not the same as omitting the flag.
func optionHelp(o job.Option, defaults job.Spec) string {
	first, _, _ := strings.Cut(o.Help, ";")
	rest := o.Help[len(first):]
	if o.Choices != nil {
		first += ": " + strings.Join(o.Choices, ", ")
	}
	switch value := o.Value(defaults); {
	case o.Has(job.TunedForBest):
		first += " (setting it selects --recipe best, unless you add --recipe fast)"
	case value == job.Auto || o.IsZero(defaults):
	case o.Has(job.DefaultFromData):
		first += " (if unset, adapted to the dataset)"
	case o.Has(job.DefaultFromMachine):
		first += " (if unset, adapted to the devices)"
	case o.Has(job.DefaultFromInput):
		first += " (if unset, adapted to the model and the images)"
	}
	return first + rest
}

// buildRequest returns a launch request from the parsed flags and the optional argument DATA. The
// caller sets the request's Local or Cluster, which selects where the job runs.
func (j *jobFlags) buildRequest(e *cli.Env, args []string) (launch.Request, error) {
	changed := j.command.Flags().Changed
	r := launch.Request{JobFiles: job.SplitPaths(j.file), Flags: launch.Flags{Values: j.values, Set: map[string]bool{}, Variables: map[string]string{}}}
	if runs := j.command.Flags().Lookup("runs"); runs != nil {
		r.FindRun = e.NewRunFinder(runs.Value.String())
	}
	if len(args) > 0 {
		r.Data = args[0]
	}

	var err error
	if r.Flags.Values.Init, err = launch.SelectInit(j.values.Init); err != nil {
		return r, err
	}

	for _, o := range job.Options() {
		r.Flags.Set[o.Name] = !o.Hidden && changed(o.Name)
		r.Flags.Variables[o.Name] = e.AppliedEnvVar(o.Name)
	}
	r.Flags.EnvHyperparameters, _ = e.Lookup(cli.EnvVarName("hyperparameters"))
	r.Flags.DiscardsHyperparameters = cli.PlainValue(j.command.Flag("hyperparameters")).(*OptionValue).wasEmptied

	var devices []string
	if changed("device") {
		devices = append(devices, "--device "+j.values.Device)
	}
	if changed("gpu") {
		devices = append(devices, fmt.Sprintf("--gpu %d", j.gpu))
		r.Flags.Values.Device = strconv.Itoa(j.gpu)
	}
	if j.cpu {
		devices = append(devices, "--cpu")
		r.Flags.Values.Device = job.DeviceCPU
	}
	if len(devices) > 1 {
		return r, fmt.Errorf("%w: %s cannot be used together", job.ErrConfig, strings.Join(devices, " and "))
	}

	r.Flags.Set["device"] = len(devices) > 0
	if len(devices) > 0 {
		flag, _, _ := strings.Cut(strings.TrimPrefix(devices[0], "--"), " ")
		r.Flags.Variables["device"] = e.AppliedEnvVar(flag)
	}
	return r, nil
}

// OptionValue is a pflag.Value for a job option.
type OptionValue struct {
	option     job.Option
	spec       *job.Spec
	wasEmptied bool // one occurrence of the flag had an empty value
}

// Set parses text into the option's field.
func (v *OptionValue) Set(text string) error {
	if v.option.Name == "model" {
		text = cli.ModelFolder(text)
	}
	v.wasEmptied = v.wasEmptied || text == ""
	return v.option.Set(v.spec, text)
}

func (v *OptionValue) String() string { return v.option.Value(*v.spec) }

// Type returns the placeholder for the value in the help. pflag omits it for "bool".
func (v *OptionValue) Type() string {
	switch v.option.Field(v.spec).(type) {
	case *bool:
		return "bool"
	case *float64:
		return "float"
	case *string:
		if v.option.Name == "pretrained" { // its value is optional
			return "bool"
		}
		return "string"
	}
	return "int"
}
