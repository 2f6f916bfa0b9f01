package attack

import (
	"reflect"
	"slices"
	"testing"

	"mp/run/result"
)

// findUnstated returns the names of the fields of a struct, and of those that it embeds, that have their zero value.
func findUnstated(row any) []string {
	var names []string
	v := reflect.ValueOf(row)
	for _, field := range reflect.VisibleFields(v.Type()) {
		if v.FieldByIndex(field.Index).IsZero() {
			names = append(names, field.Name)
		}
	}
	return names
}

func TestEveryAttackStatesEveryProperty(t *testing.T) {
	rows := map[string]any{Custom: customDefinition(), Universal: propertiesOf(Universal), Patch: propertiesOf(Patch)}
	for _, def := range table() {
		if rows[def.name] != nil {
			t.Errorf("two attacks are named %s", def.name)
		}
		rows[def.name] = def
	}
	for name, row := range rows {
		if unstated := findUnstated(row); unstated != nil {
			t.Errorf("the row of %s in registry.go does not state %v; properties.go lists the choices", name, unstated)
		}
	}
}

func TestOmittedPropertiesAreFound(t *testing.T) {
	def := customDefinition()
	def.norms = nil
	def.bound = 0
	def.losses = nil
	want := []string{"norms", "bound", "losses"}
	if got := findUnstated(def); !slices.Equal(got, want) {
		t.Errorf("unstated fields = %v, want %v", got, want)
	}
}

func TestStoredResultsAgreeOnExceedingEps(t *testing.T) {
	for _, name := range append(Names(), Custom, Universal, Patch) {
		row := result.AttackRow{Attack: name}
		if got, want := row.ExceedsEps(), ExceedsEps(name); got != want {
			t.Errorf("%s: result.AttackRow.ExceedsEps = %t, want %t as in registry.go", name, got, want)
		}
	}
}

func TestStatedFormsAreImplemented(t *testing.T) {
	for _, def := range table() {
		t.Run(def.name, func(t *testing.T) {
			a := def.build(def.defaults)
			if _, err := WithFunction(a, nil); err != nil && SupportsCustomLoss(def.name) {
				t.Errorf("its row states that it takes a custom loss, but WithFunction fails: %v", err)
			}
			if _, isAscent := a.(ascent); !isAscent && def.static == staticAscent {
				t.Errorf("its row states staticAscent, but its type is %T", a)
			}
		})
	}
}
