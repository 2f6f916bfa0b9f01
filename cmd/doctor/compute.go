package doctor

import (
	"context"
	"fmt"
	"io"

	"mp/app/doctor"
	"mp/app/doctor/devicecheck"
	"mp/cmd/cli"
	"mp/internal/badinput"
	"mp/ops"
)

// runComputeChecks implements --compute. It returns devicecheck.ErrDiffers if a check fails.
func runComputeChecks(ctx context.Context, e *cli.Env, deviceName string, o doctor.ComputeOptions) error {
	if o.Part.Index < 0 || o.Part.Index >= max(o.Part.Count, 1) {
		return badinput.New("--part must be at least 0, and less than --parts")
	}
	deviceName, err := cli.PickDevice(deviceName)
	if err != nil {
		return err
	}
	device, err := cli.OpenUncheckedDevice(deviceName, 1)
	if err != nil {
		return err
	}
	defer device.Close()
	if text := device.Warning(); text != "" {
		fmt.Fprintln(e.Stderr, "warning:", text)
	}

	o.Device = device
	o.OpenDevice = func() (*ops.Device, error) { return cli.OpenDevice(deviceName, 1) }
	o.OnRow = func(r devicecheck.Row) {
		verdict := "ok"
		if !r.Passed() {
			verdict = "DIFFERS"
		}
		if e.Verbose || !r.Passed() {
			fmt.Fprintf(e.Stderr, "%-40s %-32s %8.1e of %.1e  %s %s\n", r.Group, r.Name, r.Difference, r.Tolerance, verdict, r.Error)
		}
	}
	rows, failed := doctor.CheckCompute(ctx, o)

	if len(rows) == 0 {
		return failed
	}
	if e.JSON {
		if err := e.PrintJSON(struct {
			Device string            `json:"device"`
			Rows   []devicecheck.Row `json:"rows"`
		}{device.String(), rows}); err != nil {
			return err
		}
		return failed
	}
	if err := writeComputeTable(e.Stdout, rows); err != nil {
		return err
	}
	return failed
}

// writeComputeTable prints one line per group of checks, with the group's worst result.
func writeComputeTable(out io.Writer, rows []devicecheck.Row) error {
	var table [][]string
	for len(rows) > 0 {
		group := rows[0].Group
		n := 0
		bad := 0
		worst := rows[0]
		seconds := 0.0
		rest := rows[:0:0]
		for _, r := range rows {
			if r.Group != group {
				rest = append(rest, r)
				continue
			}
			n++
			seconds += r.Seconds
			if !r.Passed() {
				bad++
			}
			isWorse := !r.Passed() || r.Difference > worst.Difference
			if worst.Passed() && isWorse {
				worst = r
			}
		}

		verdict := "ok"
		if bad > 0 {
			verdict = fmt.Sprintf("%d differ", bad)
		}
		limit := "bit-identical"
		if worst.Tolerance > 0 {
			limit = fmt.Sprintf("%.0e", worst.Tolerance)
		}

		table = append(table, []string{
			group, fmt.Sprint(n), fmt.Sprintf("%.1e", worst.Difference), limit, worst.Name, fmt.Sprintf("%.1f", seconds), verdict,
		})
		rows = rest
	}
	return cli.WriteTable(out, []string{"group", ">checks", ">max error", ">tolerance", "worst check", ">seconds", "result"}, table)
}
