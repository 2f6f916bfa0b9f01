package job

import (
	"fmt"
	"testing"
)

func FuzzFlatFileAgreesWithYAML(f *testing.F) {
	spec, _ := Resolve(File("", []byte("{data: /my data/d, adversarial: trades, name: '007', hyperparameters: 'a=1,b=4/255'}")))
	written, err := spec.YAML()
	if err != nil || parseFlatFile(string(written)) == nil {
		f.Fatalf("a run's job file does not take the shortcut (%v):\n%s", err, written)
	}
	for _, text := range []string{
		string(written), "name: null", "name: a # b", "name: a\n  b", "name: a\r\n", "lr: 1e-2\nlr: 2", `name: "a\tb"`, "name: - a", "name: a, b", "seed: 0x10", `name: "`,
	} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		flat := parseFlatFile(text)
		if flat == nil {
			return
		}
		parsed, err := parseYAML("", []byte(text))
		if err != nil {
			t.Fatalf("the shortcut accepts invalid YAML: %v", err)
		}
		var got, want Spec
		if gotErr, wantErr := fmt.Sprint(applyFile(&got, "", flat)), fmt.Sprint(applyFile(&want, "", parsed)); gotErr != wantErr {
			t.Errorf("got the error %s, want %s", gotErr, wantErr)
		}
		if got != want {
			t.Errorf("the jobs differ in %v", ListDifferences(got, want))
		}
	})
}
