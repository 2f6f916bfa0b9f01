package container

import (
	"fmt"
	"slices"
	"testing"

	"mp/data/datatest"
)

func TestLongFieldsAreReadFromDisk(t *testing.T) {
	var members []datatest.Member
	var want []string
	for i := range 3 {
		want = append(want, fmt.Sprintf("%0*d", 2000+i, i))
		members = append(members,
			datatest.Member{Name: fmt.Sprint(i, ".jpg"), Content: "image"},
			datatest.Member{Name: fmt.Sprint(i, ".json"), Content: fmt.Sprintf(`{"caption": "x%s", "label": %d, "url": "%[1]s"}`, want[i], i)})
	}
	dir := t.TempDir()
	datatest.WriteFile(t, dir, "shard-0.tar", datatest.Tar(t, members...))
	d, err := Open(t.Context(), dir, Options{})
	if err != nil {
		t.Fatal(err)
	}

	if d.fields.size == 0 {
		t.Error("the fields are in memory")
	}
	if url := d.ordered[0].columns[2]; !slices.Equal(url.readAll(len(want)), want) {
		t.Errorf("the column %s has other values", url.name)
	}
}
