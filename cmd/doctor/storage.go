package doctor

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"mp/app/doctor"
	"mp/app/doctor/storage"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/quantity"
	"mp/model/hub"
)

// listStoredData returns a finding for each place where mp keeps data. It follows the variables of the commands that write there.
func listStoredData(e *cli.Env, dataset string) (all []doctor.Finding) {
	locate := func(variable, byDefault string) string {
		value, _ := e.Lookup(variable)
		value = cmp.Or(value, byDefault)
		if value == "" {
			return ""
		}
		absolute, _ := filepath.Abs(value) // the command has a working directory
		return absolute
	}

	environment := hub.Environment(e.Lookup)
	places := storage.List(storage.Config{
		UserCache:   environment.UserCache(),
		HubCache:    environment.Settings().Cache,
		WorkerCache: locate("MP_CACHE", ""),
		Runs:        locate("MP_RUNS", cli.DefaultRuns),
		DataDir:     locate("MP_DATA_DIR", server.DefaultDataDir),
		Temp:        locate("TMPDIR", os.TempDir()),
		Dataset:     dataset,
	})

	for _, p := range places {
		all = append(all, doctor.Finding{
			Group: "Stored data, and the commands that free it", Name: p.Kind, Mark: doctor.MarkOK,
			Found: fmt.Sprintf("%s in %s: %s", quantity.FormatSize(p.Bytes), p.Path, p.Note),
			Path:  p.Path, Bytes: p.Bytes, Command: p.Command,
		})
	}
	return all
}
