package doctor

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/doctor"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/internal/plain"
)

// NewDoctorCommand returns `mp doctor`.
func NewDoctorCommand(e *cli.Env) *cobra.Command {
	var dataDir, compute string
	var computeOptions doctor.ComputeOptions
	var cluster bool
	var access cli.ClusterFlags
	failAfter := coordinator.DefaultConfig().FailAfter
	c := &cobra.Command{
		Use:   "doctor",
		Short: "Check this machine's hardware, libraries and data",
		Long: "Check this machine's processor, memory, disk, GPUs, libraries and data, and report what is missing and how to fix it.\nList where mp keeps data, with its size and the command that frees it. Nothing is modified, and " +
			"the exit code is 0 whatever is found.\n\n--compute compares a device's results with a float64 CPU reference: operations, gradients, networks, " +
			"attacks, explanations,\nupdates, images, and one rank against two that share the device. It takes a minute or two. Differences beyond " +
			"rounding error\nare listed, and the exit code is then 1.\n\n--cluster checks that the workers of a cluster reach each other, measures the bandwidth " +
			"between their machines,\nand estimates the batch size from which more machines pay off.",
		Example: "  mp doctor\n  mp doctor gpu\n  mp doctor --compute 0\n  mp doctor --cluster --coordinator 10.0.0.1:7070",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if compute != "" {
				return runComputeChecks(c.Context(), e, compute, computeOptions)
			}
			if cluster {
				all, err := doctor.ExamineCluster(c.Context(), access.Target)
				if err != nil {
					return err
				}
				return printFindings(e, all)
			}

			m := doctor.Machine{
				Root: "/", DataPath: dataDir, FailAfter: failAfter,
				LookPath: exec.LookPath, QueryDriver: cli.QueryDriver, QueryGPU: doctor.QueryGPUState, LoadCUDA: cli.LoadCUDA,
			}
			var err error
			if m.Dir, err = os.Getwd(); err != nil {
				return fmt.Errorf("find the working directory: %w", err)
			}
			m.TorchDir, _ = e.Lookup("LIBTORCH")
			m.Home, _ = e.Lookup("HOME")
			if program, err := os.Executable(); err == nil {
				m.ProgramDir = filepath.Dir(program)
			}
			return printFindings(e, append(m.Examine(c.Context()), listStoredData(e, dataDir)...))
		},
	}

	c.Flags().DurationVar(&failAfter, "fail-after", failAfter, "show the cluster timeouts derived from this heartbeat timeout")
	c.Flags().StringVar(&compute, "compute", "", "instead, compare this device's results with the CPU's: cpu, a GPU index, or auto; default: no comparison")
	c.Flags().StringVar(&computeOptions.Save, "save", "", "with --compute: write the device's float32 results to this .safetensors file; default: none")
	c.Flags().StringVar(&dataDir, "data", "", "image directory, archive or pack to check; empty: look for MiniPlaces in the default locations")
	c.Flags().BoolVar(&cluster, "cluster", false, "instead, check the network between the workers of --coordinator")
	c.Flags().IntVar(&computeOptions.Part.Index, "part", 0, "internal, for mp doctor gpu: the index of the part of --compute to run")
	c.Flags().IntVar(&computeOptions.Part.Count, "parts", 0, "internal, for mp doctor gpu: the number of parts")
	if err := errors.Join(c.Flags().MarkHidden("part"), c.Flags().MarkHidden("parts")); err != nil {
		panic(err)
	}
	c.MarkFlagsMutuallyExclusive("cluster", "compute")
	access.Add(c)
	c.AddCommand(newGPUCommand(e))
	return c
}

// printFindings prints the findings by group, followed by their advice.
func printFindings(e *cli.Env, all []doctor.Finding) error {
	missing := 0
	for _, f := range all {
		if f.Mark == doctor.MarkMissing {
			missing++
		}
	}
	if e.JSON {
		return e.PrintJSON(struct {
			Missing  int              `json:"missing"`
			Findings []doctor.Finding `json:"findings"`
		}{missing, all})
	}

	width := 0
	for _, f := range all {
		width = max(width, len(f.Name))
	}

	var b strings.Builder
	group := ""
	for _, f := range all {
		if f.Group != group {
			if group != "" {
				b.WriteByte('\n')
			}
			group = f.Group
			fmt.Fprintln(&b, group)
		}
		fmt.Fprintf(&b, "  %s  %-*s  %s\n", formatMark(f.Mark, e.UseColor(e.Stdout)), width, f.Name, plain.EscapeLines(f.Found))
		if f.Command != "" {
			fmt.Fprintf(&b, "  %7s  %*s    %s\n", "", width, "", plain.EscapeLines(f.Command))
		}
	}

	b.WriteByte('\n')
	if missing == 0 {
		b.WriteString("Nothing is missing.\n")
	}
	for _, f := range all {
		if f.Advice != "" {
			fmt.Fprintf(&b, "%s %s: %s\n", formatMark(f.Mark, e.UseColor(e.Stdout)), f.Name, plain.EscapeLines(f.Advice))
		}
	}
	_, err := io.WriteString(cli.Raw(e.Stdout), b.String()) // without escaping, to keep the color codes
	return err
}

// formatMark pads a mark and optionally colors it.
func formatMark(mark string, color bool) string {
	text := fmt.Sprintf("%-7s", mark)
	if !color {
		return text
	}
	attribute := map[string]string{doctor.MarkOK: "32", doctor.MarkNote: "33", doctor.MarkMissing: "31"}[mark]
	return "\x1b[" + attribute + "m" + text + "\x1b[0m"
}
