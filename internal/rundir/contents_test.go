package rundir

import (
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestListReturnsOnlyTheFilesOfACompleteRun(t *testing.T) {
	want := strings.Fields("job.yaml run.json inputs/teacher/t.pth events.jsonl metrics.jsonl tb/val/events.out.tfevents.1.a pictures/1.png")
	others := strings.Fields("notes.txt cluster/raft/raft.db workers/1.log report/report.html inputs/.writing-1 pictures/1.png.part checkpoints/best")
	dir := fstest.MapFS{"inputs/link": {Mode: fs.ModeSymlink, Data: []byte("../notes.txt")}}
	for _, p := range slices.Concat(want, others) {
		dir[p] = &fstest.MapFile{}
	}
	if got, err := List(dir); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
